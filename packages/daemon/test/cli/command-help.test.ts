import { execFileSync } from 'node:child_process';
import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { allCommands, fullName, helpText } from '../../src/cli/command-help.ts';
import { completionScripts } from '../../src/program/completion.ts';
import { createProgram } from '../../src/program/run-cli.ts';

const program = createProgram({
  clock: createVirtualClock(),
  signal: new AbortController().signal,
  extendShutdownTimeout: () => {},
  terminal() {
    throw new TypeError('this test must not run a command');
  },
});

describe('help text', () => {
  test.for([...allCommands(program)].map((command) => [fullName(command), command] as const))(
    'the help for "%s" fits on one screen',
    ([, command]) => {
      const lines = helpText(command).trimEnd().split('\n');
      // The top-level help has a higher limit, which allows for a few more commands.
      expect(lines.length).toBeLessThanOrEqual(command === program ? 56 : 45);
      for (const line of lines) expect(line.length, line).toBeLessThanOrEqual(100);
    },
  );

  test.for([...allCommands(program)].slice(1).map((command) => [fullName(command), command] as const))(
    'the help for "%s" has a one-sentence description and at least two examples',
    ([name, command]) => {
      expect(command.description()).toMatch(/^(?!.*\. ).*[^.]$/);
      expect(command.description().length).toBeLessThan(110);
      const [, examples = ''] = helpText(command).split('\nExamples:\n');
      const typed = examples.split('\n').filter((line) => line.startsWith('  '));
      expect(typed.length).toBeGreaterThanOrEqual(2);
      for (const line of typed) expect(line).toContain(name.split(' ').at(-1));
    },
  );

  test('documents every option that an example uses', () => {
    for (const command of allCommands(program).filter(({ commands }) => commands.length === 0)) {
      const [options = '', examples = ''] = helpText(command).split('\nExamples:\n');
      const used = examples
        .split('\n')
        .filter((line) => line.startsWith('  quarry '))
        .join(' ');
      for (const [flag] of used.matchAll(/ --[a-z-]+/g)) expect(options, fullName(command)).toContain(flag);
    }
  });

  test('the top-level help lists every command in one of five groups', () => {
    const listed = helpText(program).match(/(?<=^ {2}(?:[a-z]+, )?)[a-z][a-z-]+/gm);
    expect(listed).toEqual(program.commands.map((command) => command.name()));
    expect(new Set(program.commands.map((command) => command.helpGroup())).size).toBe(5);
  });
});

/** Returns the completions that bash offers for this partial command line. */
function complete(...words: readonly string[]): readonly string[] {
  const script = `${completionScripts.bash?.(program)}
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
_quarry
printf '%s\\n' "\${COMPREPLY[@]}"`;
  return execFileSync('bash', ['--norc', '-c', script, 'bash', ...words], { encoding: 'utf8' })
    .trim()
    .split('\n');
}

test('bash completes commands, subcommands and options', () => {
  expect(complete('quarry', 'pr')).toEqual(['prefetch']);
  expect(complete('quarry', 'config', 's')).toEqual(['show']);
  expect(complete('quarry', 'config', 'show', '--js')).toEqual(['--json']);
  expect(complete('quarry', 'purge', 'debian-12', '--dr')).toEqual(['--dry-run']);
});
