// Runs the shell and Python steps of `npm run check` on scratch repositories.
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { describeWith } from './setup/describe-with.ts';

function check(language: string, file: string, text: string) {
  using repository = mkdtempDisposableSync(join(tmpdir(), 'quarry-check-'));
  const cwd = repository.path;
  execFileSync('git', ['init', '-q'], { cwd });
  mkdirSync(dirname(join(cwd, file)), { recursive: true });
  writeFileSync(join(cwd, file), text);
  const script = join(import.meta.dirname, '../tools/check-scripts.ts');
  const { status, stdout } = spawnSync(process.execPath, [script, language], { cwd, encoding: 'utf8' });
  return status === 0 ? 'ok' : stdout;
}

describeWith(['shellcheck'], 'ShellCheck', () => {
  test.for([
    ['deploy/new script.sh', 'SC2115'],
    ['deploy/command', 'SC2115'],
    ['test/cloud/run.sh', 'ok'],
  ])('on an unguarded rm in %s: %s', ([file = '', result = '']) => {
    expect(check('shell', file, '#!/bin/sh\nrm -rf "$1/"*\n')).toContain(result);
  });
});

test.for([
  ['deploy/new.py', 'def double(n: int) -> int:\n    return 2 * n\n', /^ok$/],
  ['deploy/new.py', 'def double(n: int) -> str:\n    return 2 * n\n', /reportReturnType/],
  ['deploy/new.py', 'def double(n):\n    return 2 * n\n', /ANN001/],
  ['test/new.py', 'def double(n):\n    return 2 * n\n', /^ok$/],
  ['test/new.py', 'import os\n', /F401/],
  ['test/new.py', 'def broken(:\n', /syntax/],
  ['deploy/nova-plugin/setup.py', 'import os\n', /^ok$/],
] as const)('the Python check on %s with %j: %s', ([file, text, result]) => {
  expect(check('python', file, text)).toMatch(result);
});
