// Generates the pages in docs/reference from the code. Run `npm test -- reference -u` to update them.
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CodedError, createVirtualClock } from '@quarry/runtime';
import { getDescription } from 'valibot';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { metricDocs, settingCatalog } from '../packages/daemon/src/catalogs.ts';
import { allCommands, fullName, helpText } from '../packages/daemon/src/cli/command-help.ts';
import { exitCodeFor, exitCodes } from '../packages/daemon/src/cli/exit-codes.ts';
import { configDocs } from '../packages/daemon/src/features/config/config-docs.ts';
import { createProgram } from '../packages/daemon/src/program/run-cli.ts';
import { exitCodes as labExitCodes } from '../packages/scenario/src/command-line.ts';
import { faults, tables, topKeys } from '../packages/scenario/src/format/scenario-keys.ts';
import type { Key } from '../packages/scenario/src/format/scenario-keys.ts';
import * as values from '../packages/scenario/src/format/value-schemas.ts';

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

/** The command reference describes these options once, instead of under each command. */
const commonFlags: readonly string[] = ['--config', '--data', '--set', '--json'];

function commandsPage(): string {
  const program = createProgram({
    clock: createVirtualClock(),
    signal: new AbortController().signal,
    extendShutdownTimeout: () => {},
    terminal() {
      throw new TypeError('this test must not run a command');
    },
  });
  const commands = program.commands.flatMap(allCommands);
  const groups = [...Map.groupBy(program.commands, (command) => command.helpGroup())].map(
    ([title, members]) => `- **${title}** ${members.map(linkTo).join(', ')}`,
  );
  const sections = commands.map((command) => `## ${fullName(command)}\n\n\`\`\`text\n${helpOf(command)}\n\`\`\`\n`);
  return `# Commands

${groups.join('\n')}

\`quarry COMMAND --help\` (or \`-h\`) prints a command's section of this page with examples, and \`quarry --version\` (or
\`-V\`) prints the version. The sections omit these common options:

| Option | Meaning | Commands |
|---|---|---|
${commonFlags.map((flag) => commonOptionRow(flag, commands)).join('\n')}

${sections.join('\n')}`;
}

function linkTo(command: Command): string {
  return `[${command.name()}](#quarry-${command.name()})`;
}

function commonOptionRow(flag: string, commands: readonly Command[]): string {
  const optionOf = ({ options }: Command) => options.find(({ long }) => long === flag);
  const namesOf = (some: readonly Command[]): string =>
    some.map((command) => `\`${fullName(command).replace('quarry ', '')}\``).join(', ');
  const accepting = commands.filter(optionOf);
  const others = commands.filter((command) => !optionOf(command));
  const meanings = new Set(accepting.map(optionOf).map((option) => `\`${option?.flags}\` | ${option?.description}`));
  expect(meanings.size, `${flag} must mean the same in every command`).toBe(1);
  const most = others.length === 0 ? 'All' : `All except ${namesOf(others)}`;
  return `| ${[...meanings].join()} | ${accepting.length > others.length ? most : namesOf(accepting)} |`;
}

/** Returns the command's `--help` output without the common options and the examples. */
function helpOf(command: Command): string {
  command.configureHelp({
    ...command.configureHelp(),
    visibleOptions: ({ options }) => options.filter(({ hidden, long = '' }) => !hidden && !commonFlags.includes(long)),
  });
  return helpText(command)
    .replace(/\n+Examples:(\n {2}.+)+/, '')
    .trim();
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
${exitTable('Exit codes of `quarry simulate` and `quarry storm`', labExitCodes)}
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

type Keys = Readonly<Record<string, Key<unknown>>>;

/** Short names for the value types that the top of the scenario reference explains. */
const valueNames = new Map<unknown, string>([
  [values.text, 'string'],
  [values.flag, 'boolean'],
  [values.percent, 'percentage'],
  [values.hostShare, 'hosts'],
  [values.size, 'size'],
  [values.linkRate, 'absolute rate'],
  [values.rate, 'rate'],
  [values.duration, 'duration'],
  [values.span, 'duration (F)'],
  [values.lateSpan, 'duration (F, T)'],
  [values.endSpan, 'duration (F, T) or "forever"'],
]);

function scenariosPage(): string {
  const named = Object.entries(tables).map(([name, { isList, isRequired, doc, keys }]) => {
    const single = isRequired ? 'Required.' : 'Optional.';
    const list = isRequired ? 'At least one is required.' : 'Optional and repeatable.';
    const body = name === 'shelves' ? `The keys ${keyNames(keys)} are those of \`[[unshelves]]\`.\n` : keyTable(keys);
    return `## ${isList ? `[[${name}]]` : `[${name}]`}\n\n${doc} ${isList ? list : single}\n\n${body}`;
  });
  const kinds = Object.entries(faults).map(([kind, { doc, keys }]) => `| \`"${kind}"\` | ${doc} | ${keyNames(keys)} |`);
  return `# Scenario keys

This page lists the keys of a [scenario file](../load-harness.md). An unknown key is an error.

| Value | Examples | Notes |
|---|---|---|
| rate | \`"1Gbit/s"\`, \`"100MiB/s"\`, \`"4x"\`, \`"unlimited"\` | \`4x\` is four times the host link rate. The last two are not absolute rates |
| duration | \`"200ms"\`, \`"2s"\`, \`"0.5F"\`, \`"0.5T"\` | Marked keys accept the units F, the time to send the largest image over one host link, and T, the lower bound T* on the completion time without faults |
| size | \`"20GiB"\`, \`"20GB"\` | At least 64 KiB, and rounded to a multiple of that |
| hosts | \`"25%"\`, \`3\` | A percentage selects at least one host |

## Top-level keys

These keys must appear before the first table.

${keyTable(topKeys)}
${named.join('\n')}
## [[faults]]

Optional and repeatable. The key \`kind\` determines which other keys a fault accepts.

| \`kind\` | Effect | Keys |
|---|---|---|
${kinds.join('\n')}

${keyTable(...Object.values(faults).map(({ keys }) => keys))}`;
}

function keyNames(keys: object): string {
  return Object.keys(keys)
    .map((name) => `\`${name}\``)
    .join(', ');
}

/** A key that several of the `groups` define identically has one row. */
function keyTable(...groups: readonly object[]): string {
  const rows = groups
    .flatMap((keys) => Object.entries(keys as Keys))
    .map(([name, key]) => {
      const value =
        valueNames.get(key.schema) ?? getDescription(key.schema)?.replace(/^(an integer from|a|one of) /, '');
      const absent = key.default === undefined ? (key.absent ?? 'required') : `\`${JSON.stringify(key.default)}\``;
      return `| \`${name}\` | ${value} | ${absent} | ${key.doc} |\n`;
    });
  return `| Key | Value | Default | Meaning |\n|---|---|---|---|\n${[...new Set(rows)].join('')}`;
}
