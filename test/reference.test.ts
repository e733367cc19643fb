// Generates the pages in docs/reference from the code. Run `npm test -- reference -u` to update them.
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CodedError, createVirtualClock } from '@quarry/runtime';
import { getDescription } from 'valibot';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { metricDocs, settingCatalog } from '../packages/daemon/src/catalogs.ts';
import { allCommands } from '../packages/daemon/src/cli/command-help.ts';
import { exitCodeFor, exitCodes } from '../packages/daemon/src/cli/exit-codes.ts';
import { configDocs } from '../packages/daemon/src/features/config/config-docs.ts';
import { createProgram } from '../packages/daemon/src/program/run-cli.ts';
import { exitCodes as labExitCodes } from '../packages/scenario/src/command-line.ts';
import { faults, tables, topKeys } from '../packages/scenario/src/format/scenario-keys.ts';
import type { Key } from '../packages/scenario/src/format/scenario-keys.ts';

type Command = ReturnType<typeof createProgram>;
type ExitCodes = Readonly<Record<string, { readonly code: number; readonly doc: string }>>;

const root = join(import.meta.dirname, '..');

test.for([
  ['commands', commandsPage],
  ['settings', () => configDocs(settingCatalog)],
  ['metrics', metricDocs],
  ['alerts', alertsPage],
  ['errors', errorsPage],
  ['scenarios', scenariosPage],
] as const)('docs/reference/%s.md is up to date', async ([name, makePage]) => {
  const page = `${makePage().trimEnd()}\n`;
  await expect(page, 'run `npm test -- reference -u`').toMatchFileSnapshot(join(root, 'docs/reference', `${name}.md`));
});

function commandsPage(): string {
  const program = createProgram({
    clock: createVirtualClock(),
    signal: new AbortController().signal,
    extendShutdownTimeout: () => {},
    terminal() {
      throw new TypeError('this test must not run a command');
    },
  });
  const sections = program.commands
    .flatMap(allCommands)
    .map((command) => `## ${pathOf(command)}\n\n${block(helpOf(command))}`);
  return `# Commands\n\nThis page contains the \`--help\` output of every command.\n\n${block(helpOf(program))}\n${sections.join('\n')}`;
}

function pathOf(command: Command): string {
  return command.parent ? `${pathOf(command.parent)} ${command.name()}` : command.name();
}

function helpOf(command: Command): string {
  let text = '';
  command.configureOutput({ writeOut: (part) => void (text += part), getOutHelpWidth: () => 100 });
  command.outputHelp();
  return text.trim();
}

function block(text: string): string {
  return `\`\`\`text\n${text}\n\`\`\`\n`;
}

/**
 * Builds the error reference from the union members in the sources, which are declared as `/** meaning *\/ | 'CODE'`.
 */
function errorsPage(): string {
  const errors = globSync(
    'packages/{content,daemon,dedup,download,files,gateway,image,network,nova,origin,seeder,cache,tracker,transfer}/src/**/*.ts',
    {
      cwd: root,
    },
  )
    .filter((file) => !file.includes('/memory/'))
    .flatMap((file) => [
      ...readFileSync(join(root, file), 'utf8').matchAll(/\/\*\* ((?:(?!\*\/).)+) \*\/\s+(?:\| )?'([A-Z_]+)'/g),
    ])
    .map(([, meaning, code = '']) => ({
      exit: exitCodeFor(new CodedError(code, '')),
      item: `- \`${code}\`: ${meaning}`,
    }));
  const sections = [...Map.groupBy(errors, ({ exit }) => exit)]
    .sort(([a], [b]) => a - b)
    .map(([exit, group]) => {
      const title = exit === exitCodes.internal.code ? 'the exit code of their cause' : `exit code ${exit}`;
      const items = group.map(({ item }) => item).sort();
      return `## Errors with ${title}\n\n${items.join('\n')}\n`;
    });
  return `# Errors

Every error message ends with an error code, for example \`[CACHE_DISK_FULL]\`. Error codes are stable, but the wording
of messages can change. With \`--json\`, errors are printed as \`{"error":{"code","message","details"}}\`.

## Exit codes

${exitTable('Exit codes of `quarry` commands (`quarry doctor` exits with 1 for warnings and 2 for errors)', exitCodes)}
${exitTable('Exit codes of `npm run simulate` and `npm run storm`', labExitCodes)}
${sections.join('\n')}`;
}

function exitTable(title: string, codes: ExitCodes): string {
  const rows = Object.values(codes).map(({ code, doc }) => `| ${code} | ${doc} |\n`);
  return `${title}:\n\n| Exit code | Meaning |\n|---|---|\n${rows.join('')}`;
}

interface Alert {
  readonly alert: string;
  readonly labels: { readonly severity: string };
  readonly annotations: { readonly summary: string; readonly runbook_url: string };
}

function alertsPage(): string {
  const { groups } = parse(readFileSync(join(root, 'deploy/prometheus/alerts.yml'), 'utf8')) as {
    readonly groups: readonly { readonly rules: readonly Alert[] }[];
  };
  const alerts = groups.flatMap(({ rules }) => rules);
  const list = (severity: string): string =>
    alerts
      .filter(({ labels }) => labels.severity === severity)
      .map(({ alert, annotations }) => {
        const summary = annotations.summary
          .replace('{{ $labels.job }}', 'the cluster')
          .replace(/\{\{ \$labels\.(instance|host) \}\}/, 'a host')
          .replace(/: \{\{ \$labels\.(problem|cause) \}\}/, '')
          .replace(/^./, (first) => first.toUpperCase());
        // Including the link means that the link check also covers the runbook URLs in alerts.yml.
        return `- [${alert}](${annotations.runbook_url.replace('docs/', '../')}): ${summary}.`;
      })
      .join('\n');
  return `# Alerts

Each alert in [alerts.yml](../../deploy/prometheus/alerts.yml) lists the first steps in its \`runbook\` annotation, and
links to the details.

## Severity \`page\`: respond immediately

${list('page')}

## Severity \`ticket\`: respond within a day

${list('ticket')}`;
}

function scenariosPage(): string {
  const top = keyTable('Top-level keys', 'These keys must appear before the first table.', topKeys);
  const named = Object.entries(tables).map(([name, { isList, isRequired, doc, keys }]) => {
    const single = isRequired ? 'Required.' : 'Optional.';
    const list = isRequired ? 'At least one is required.' : 'Optional and repeatable.';
    return keyTable(isList ? `[[${name}]]` : `[${name}]`, `${doc} ${isList ? list : single}`, keys);
  });
  const kinds = Object.entries(faults).map(([kind, { doc, keys }]) =>
    keyTable(`[[faults]] with kind = "${kind}"`, `${doc} Optional and repeatable.`, keys),
  );
  return `# Scenario keys

This page lists the keys of a scenario file. An unknown key is an error. See [the load harness](../load-harness.md) for
an example scenario.

| Value type | Examples | Notes |
|---|---|---|
| rate | \`"1Gbit/s"\`, \`"100MiB/s"\`, \`"4x"\`, \`"unlimited"\` | \`4x\` is four times the host link rate |
| duration | \`"200ms"\`, \`"2s"\`, \`"0.5F"\`, \`"0.5T"\` | F is the time needed to send the largest image over one host link. T is the lower bound on the scenario's completion time without faults |
| size | \`"20GiB"\`, \`"20GB"\` | Rounded to a multiple of 64 KiB |
| percentage | \`"25%"\` | A percentage of the hosts always selects at least one host |

${[top, ...named, ...kinds].join('\n')}`;
}

function keyTable(title: string, doc: string, keys: object): string {
  const rows = Object.entries(keys as Readonly<Record<string, Key<unknown>>>).map(([name, key]) => {
    const absent = key.default === undefined ? (key.absent ?? 'required') : `\`${JSON.stringify(key.default)}\``;
    return `| \`${name}\` | ${getDescription(key.schema)} | ${absent} | ${key.doc} |\n`;
  });
  return `## ${title}\n\n${doc}\n\n| Key | Value | Default | Meaning |\n|---|---|---|---|\n${rows.join('')}`;
}
