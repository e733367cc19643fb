// Checks that the commands, options, settings and files mentioned in the documentation exist.
import { resolve } from 'node:path';
import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { fullName, helpText } from '../packages/daemon/src/cli/command-help.ts';
import { createProgram } from '../packages/daemon/src/program/run-cli.ts';
import { configKeys } from '../packages/daemon/src/catalogs.ts';
import { openRepository } from '../tools/site/links.ts';

const { files, read } = openRepository(resolve(import.meta.dirname, '..'));
const pages = new Map(files.filter((file) => file.endsWith('.md')).map((page) => [page, read(page)]));
const isWritten = (page: string): boolean =>
  /^docs\/(?!reference\/(commands|settings|metrics|alerts|errors|scenarios))/.test(page);
/** Operator documentation. The changelog is excluded because it also mentions commands that no longer exist. */
const forOperators = [...pages].filter(
  ([page]) => page === 'README.md' || page.startsWith('deploy/') || isWritten(page),
);
const withCommands = [
  ...forOperators,
  // CONTRIBUTING.md has a walkthrough that adds a hypothetical `count` command.
  ['CONTRIBUTING.md', read('CONTRIBUTING.md').replaceAll('quarry -- count', 'quarry -- images')] as const,
  ...['deploy/prometheus/alerts.yml', 'packages/console/src/page/app.tsx', 'packages/console/src/page/index.html'].map(
    (file) => [file, read(file)] as const,
  ),
];

type Command = ReturnType<typeof createProgram>;
const program = createProgram({
  clock: createVirtualClock(),
  signal: new AbortController().signal,
  extendShutdownTimeout: () => {},
  terminal() {
    throw new TypeError('this test must not run a command');
  },
});

/** Extracts the `quarry` commands that appear in backticks, in `<code>` elements, or on a line of their own. */
function commandsIn(text: string): readonly string[] {
  return [
    ...text.matchAll(
      /`quarry ([^`]+)`|<code[^>]*>quarry ([^<]+)<\/code>|^ *(?:\$ |\w+# |npm run )?quarry (?:-- )?(.+)$/gm,
    ),
  ].map(([, inline, code, alone = '']) => (inline ?? code ?? alone).replace(/ +[#;|&].*$/, ''));
}

/** Whether the command appears in its parent's `--help` and has a section in the command reference. */
function isListed(command: Command, parent: Command): boolean {
  const isInHelp = new RegExp(`^ {2}([a-z]+, )?${command.name()}[ ,]`, 'm').test(helpText(parent));
  return isInHelp && pages.get('docs/reference/commands.md')?.includes(`\n## ${fullName(command)}\n`) === true;
}

/** The commands that only the npm package has, and the files that define their options. */
const HARNESS = new Map([
  ['demo', 'packages/storm/src/demo/demo-cli.ts'],
  ['simulate', 'packages/simulator/src/main.ts'],
  ['storm', 'packages/storm/src/main.ts'],
]);

/** Validates the arguments after `quarry`. Returns the first error, or undefined if there is none. */
function errorIn(text: string): string | undefined {
  const words = text.match(/"[^"]*"|\S+/g) ?? [];
  const harness = HARNESS.get(words[0] ?? '');
  if (harness !== undefined) {
    const flag = words.find((word) => word.startsWith('--') && !new RegExp(`'${word}[ ']`).test(read(harness)));
    return flag && `${words[0]} has no option ${flag}`;
  }
  const lineage = [program];
  let given = 0;
  for (let word = words.shift(); word !== undefined; word = words.shift()) {
    const at = lineage.at(-1) as Command;
    const flag = /^--[a-z][a-z-]*/.exec(word)?.[0];
    if (flag !== undefined) {
      const option = lineage.flatMap(({ options }) => options).find(({ long }) => long === flag);
      if (!option && flag !== '--help') return `${at.name()} has no option ${flag}`;
      if (option?.required === true && !word.includes('=')) words.shift();
      continue;
    }
    const next = at.commands.find((command) => command.name() === word);
    if (next && !isListed(next, at)) return `${word} is missing from --help or the command reference`;
    if (next) lineage.push(next);
    else if (at === program && /^[a-z]/.test(word)) return `unknown command ${word}`;
    else if (/^\w/.test(word)) given += 1;
    const takes = at.registeredArguments;
    if (!next && takes.at(-1)?.variadic !== true && given > takes.length)
      return `${at.name()} does not accept the argument ${word}`;
  }
  return undefined;
}

test('the documentation check detects an unknown command, option or argument', () => {
  const text = 'run `quarry nonsense`, `quarry status --nonsense`\n\nquarry key a b\nquarry fetch IMAGE FILE --json';
  expect(commandsIn(text).map(errorIn)).toEqual([
    'unknown command nonsense',
    'status has no option --nonsense',
    'key does not accept the argument b',
    undefined,
  ]);
});

test.for(withCommands)('%s mentions only documented commands and existing options', ([, text]) => {
  const wrong = commandsIn(text).flatMap((words) => {
    const error = errorIn(words);
    return error === undefined ? [] : [`quarry ${words}: ${error}`];
  });
  expect(wrong).toEqual([]);
});

test('the manual, including its generated pages, has fewer than 46,600 words as `wc -w` counts them', () => {
  const words = [...pages].flatMap(([page, text]) => (page.startsWith('docs/') ? (text.match(/\S+/g) ?? []) : []));
  expect(words.length).toBeGreaterThan(0);
  expect(words.length).toBeLessThan(46_600);
});

test('every heading in the message reference is a message that Quarry prints', () => {
  const code = files
    .filter((file) => /^packages\/\w+\/src\//.test(file))
    .map(read)
    .join();
  const headings = read('docs/reference/messages.md').match(/(?<=^### ).+/gm) ?? [];
  expect(headings.length).toBeGreaterThan(20);
  expect(headings.filter((heading) => !heading.split('…').every((part) => code.includes(part.trim())))).toEqual([]);
});

test('every log line that the documentation tells operators to find is logged at the default level', () => {
  const code = files
    .filter((file) => /^packages\/\w+\/src\//.test(file))
    .map(read)
    .join();
  const logged = [...code.matchAll(/\.(?:info|warn|error)\(\s*'([^']+)'/g)].map(([, message]) => message);
  const quoted = withCommands.flatMap(([, text]) =>
    [...text.matchAll(/\blog\s+for\s+`([^`]+)`|[`"]([^`"\n]+)[`"]\s+(?:log\s+line|entry\s+(?:in|with))/g)].map(
      ([, searched, named]) => searched ?? named,
    ),
  );
  expect(quoted).toContain('image uploaded');
  expect(quoted.filter((message) => !logged.includes(message))).toEqual([]);
});

test('every npm script mentioned in the documentation exists', () => {
  const { scripts } = JSON.parse(read('package.json')) as { readonly scripts: object };
  const named = [...pages.values()].flatMap((text) => text.match(/(?<=npm run )[a-z][a-z:]*[a-z]/g) ?? []);
  expect(named).toContain('release');
  expect(named.filter((name) => !Object.hasOwn(scripts, name))).toEqual([]);
});

test('every setting mentioned in the documentation exists', () => {
  const sections = new Set(configKeys.map((key) => key.split('.')[0]));
  const known = new Set<string>([...configKeys, 'nova.conf', 'seeder.toml']); // file names that look like settings
  const wrong = forOperators.flatMap(([page, text]) =>
    [...text.matchAll(/`([a-z]+)[.]([a-z][A-Za-z]+)(?: = [^`]*)?`/g)]
      .filter(([, section = '', key = '']) => sections.has(section) && !known.has(`${section}.${key}`))
      .map(([all]) => `${page}: ${all}`),
  );
  expect(wrong).toEqual([]);
});

test('the commented-out settings in seeder.toml, which the README relies on, match those in docs/install.md', () => {
  const settingsIn = (text: string): string[] =>
    [...text.matchAll(/^(?:# )?(\[\w+\]|\w+ = \S+)/gm)].map(([, setting = '']) => setting);
  const [, documented = ''] = /^```toml\n(.*?)^```/ms.exec(read('docs/install.md')) ?? [];
  const [packaged = ''] = /^# \[origin\].*?\n\n/ms.exec(read('deploy/seeder.toml')) ?? [];
  expect(settingsIn(documented)).toContain('[watch]');
  expect(settingsIn(packaged)).toEqual(settingsIn(documented));
});

test('the XFS recipe in docs/install.md stops at the first command that fails', () => {
  const [recipe = ''] = /^umount .*?(?=\n```)/ms.exec(read('docs/install.md')) ?? [];
  expect(recipe).toContain('/etc/fstab');
  expect(recipe).not.toMatch(/(?<!&&)\n/);
});

test('no INI example has a trailing comment, which OpenStack would read as part of the value', () => {
  const blocks = forOperators.flatMap(([page, text]) =>
    [...text.matchAll(/^```ini\n(.*?)^```/gms)].map(([, block = '']) => ({ page, lines: block.split('\n') })),
  );
  expect(blocks.length).toBeGreaterThan(2);
  expect(
    blocks.flatMap(({ page, lines }) => lines.filter((line) => /=.*\s#/.test(line)).map((line) => [page, line])),
  ).toEqual([]);
});

test('every documentation page referenced in code or configuration exists', () => {
  const dead = files
    .filter(
      (file) =>
        /[.](ts|tsx|py|ya?ml|toml|service|socket|slice|cfg|md)$/.test(file) &&
        !/^(CHANGELOG|docs\/reference\/)/.test(file),
    )
    .flatMap((file) =>
      [...read(file).matchAll(/(?<![\w/])docs\/[\w/-]+[.]md/g)]
        .filter(([page]) => !pages.has(page))
        .map(([page]) => `${file}: ${page}`),
    );
  expect(dead).toEqual([]);
});
