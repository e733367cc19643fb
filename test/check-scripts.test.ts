// Runs the shell and Python steps of `npm run check` on scratch repositories.
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { describeWith } from './setup/describe-with.ts';

function check(language: string, files: Readonly<Record<string, string>>): string {
  using repository = mkdtempDisposableSync(join(tmpdir(), 'quarry-check-'));
  const cwd = repository.path;
  execFileSync('git', ['init', '-q'], { cwd });
  for (const [file, text] of Object.entries(files)) {
    mkdirSync(dirname(join(cwd, file)), { recursive: true });
    writeFileSync(join(cwd, file), text);
  }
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
    expect(check('shell', { [file]: '#!/bin/sh\nrm -rf "$1/"*\n' })).toContain(result);
  });
});

const UNANNOTATED = 'def double(n):\n    return 2 * n\n';

test('the Python check accepts annotated source, unannotated tests and exempt files', () => {
  const files = {
    'deploy/new.py': 'def double(n: int) -> int:\n    return 2 * n\n',
    'test/new.py': UNANNOTATED,
    'deploy/nova-plugin/setup.py': 'import os\n',
  };
  expect(check('python', files)).toBe('ok');
});

test('the Python check rejects a type error', () => {
  const files = { 'deploy/new.py': 'def double(n: int) -> str:\n    return 2 * n\n' };
  expect(check('python', files)).toContain('reportReturnType');
});

test('the Python check rejects unannotated source, and lint and syntax errors in tests', () => {
  const files = { 'deploy/new.py': UNANNOTATED, 'test/unused.py': 'import os\n', 'test/broken.py': 'def broken(:\n' };
  const output = check('python', files);
  expect(output).toMatch(/^deploy\/new\.py.*ANN001/m);
  expect(output).toMatch(/^test\/unused\.py.*F401/m);
  expect(output).toMatch(/^test\/broken\.py.*syntax/m);
});
