// Lints shell and Python files and type-checks Python source, except for the files in unchecked-scripts.txt, which
// predate these checks. `npm run check` runs this with `shell` and with `python`.
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PositionEncoding, Workspace } from '@astral-sh/ruff-wasm-nodejs';
import type { Diagnostic } from '@astral-sh/ruff-wasm-nodejs';

const LANGUAGES = {
  shell: { name: /[.](ba)?sh$/, firstLine: /^#!.*\b(ba)?sh\b/ },
  python: { name: /[.]py$/, firstLine: /^#!.*\bpython/ },
} as const;
const RUFF_RULES = ['E4', 'E7', 'E9', 'F', 'B'];

const isTest = (file: string): boolean => /(^|\/)tests?\//.test(file);

/** Returns the files to check in the current directory's repository, including those that are not committed yet. */
function findScripts(language: keyof typeof LANGUAGES): readonly string[] {
  const { name, firstLine } = LANGUAGES[language];
  const exempt = new Set(readFileSync(join(import.meta.dirname, 'unchecked-scripts.txt'), 'utf8').split('\n'));
  const args = ['-c', 'safe.directory=*', 'ls-files', '-z', '--cached', '--others', '--exclude-standard'];
  return execFileSync('git', args, { encoding: 'utf8' })
    .split('\0')
    .filter((file) => existsSync(file) && !exempt.has(file))
    .filter((file) => name.test(file) || (/(^|\/)[^./]+$/.test(file) && firstLine.test(readFileSync(file, 'utf8'))));
}

function checkShell(files: readonly string[]): boolean {
  const { status, error } = spawnSync('shellcheck', ['--', ...files], { stdio: 'inherit' });
  if (error) console.error(`Cannot run ShellCheck (${error.message}). On Debian or Ubuntu: apt install shellcheck`);
  return status === 0;
}

function lintPython(file: string): boolean {
  const select = isTest(file) ? RUFF_RULES : [...RUFF_RULES, 'ANN'];
  const ruff = new Workspace({ lint: { select } }, PositionEncoding.Utf32);
  const problems = ruff.check(readFileSync(file, 'utf8')) as readonly Diagnostic[];
  for (const { start_location: at, code, message } of problems)
    console.log(`${file}:${at.row}:${at.column}: ${code} ${message}`);
  return problems.length === 0;
}

function checkPython(files: readonly string[]): boolean {
  const isClean = files.map(lintPython).every(Boolean);
  const source = files.filter((file) => !isTest(file));
  if (source.length === 0) return isClean;
  const pyright = join(import.meta.dirname, '../node_modules/.bin/pyright');
  return spawnSync(process.execPath, [pyright, ...source], { stdio: 'inherit' }).status === 0 && isClean;
}

const language = process.argv[2] === 'shell' ? 'shell' : 'python';
const files = findScripts(language);
const check = language === 'shell' ? checkShell : checkPython;
process.exitCode = files.length === 0 || check(files) ? 0 : 1;
