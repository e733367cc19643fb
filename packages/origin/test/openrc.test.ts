import { execFileSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { readCredentials } from '../src/keystone/keystone-credentials.ts';
import { parseOpenrc } from '../src/keystone/parse-openrc.ts';

/** Runs the script in `bash` and returns the resulting value of the variable. */
function byShell(script: string, name: string): string {
  return execFileSync('bash', ['--norc', '-c', `${script}\nprintf %s "$${name}"`], {
    encoding: 'utf8',
    env: { PATH: '/bin:/usr/bin' },
  });
}

describe('parseOpenrc', () => {
  test.each([
    ['plain', 'export OS_X=a'],
    ['single quotes', 'OS_X=\'a $b `c` # d \\ "e"\''],
    ['double quotes', 'OS_X="a \\$b \\"c\\" \\d # e \\\\ \\`f\\`"'],
    ['escapes', 'OS_X=a\\ b\\#c\\\\'],
    ['quoted parts', `OS_X=a'b c'"d e"f`],
    ['a comment after the value', 'OS_X=a#b # c'],
    ['a comment with an apostrophe', "# the operator's\nexport OS_X=a"],
    ['two on a line', 'export OS_Y=1 OS_X=a; export OS_Z=2'],
    ['two commands on a line', 'export OS_Y=1;export OS_Z=2; export OS_X=a'],
    ['an earlier variable', 'HOST=10.0.0.1\nexport OS_X=http://$HOST:5000/${OS_NONE:-v3}'],
    ['several lines', 'OS_X="a\nb"\n'],
    ['a continued line', 'export \\\n  OS_X=a\\\nb'],
    ['letters of any script', 'export OS_X=Überprüfung-検証'],
    ['set twice', 'OS_X=a\nOS_X=b'],
    ['a condition', 'export OS_X=a\nif [ -z "$OS_X" ]; then unset OS_X; fi'],
    ['a command right after the value', 'export OS_X=a;export OS_Y=b'],
    ['unset', 'for i in 1; do :; done\nA=a\nunset -v B A\nOS_X=${A-b}'],
    ['a condition of several lines', 'OS_X=a\nif [ -z "$OS_X" ]; then\n  unset OS_X\nfi'],
    ['defaults for an empty variable', 'A=\nOS_X=${A:-a}${A-b}'],
    ['dollar signs that name nothing', 'OS_X="a$%b$"'],
    ['readonly', 'readonly OS_X=a'],
    ['empty', 'OS_X='],
    ['an apostrophe at the end', "OS_X='a'\\'"],
    ['a quoted assignment', 'export "OS_X=a b"'],
    ['a name before the assignment', 'export OS_Y OS_X=a'],
    ['an addition', 'OS_X=a\nOS_X+=b'],
    ['a space that does not break', 'OS_X=a\u00A0b'],
    ['an assignment for one command', 'OS_X=a\nOS_X=b true'],
    ['commands joined by &&', 'export OS_Y=1 && export OS_X=a&&export OS_Z=2'],
    ['a default after ||', 'OS_X=a\n[ -n "$OS_X" ] || OS_X=b'],
    ['a prompt that is skipped', 'OS_X=a\nif [ -z "$OS_X" ]; then\n  read -r IN\n  export OS_X=$IN\nfi'],
    ['a condition on one line', 'OS_X=\nif [ -z "$OS_X" ]; then export OS_X=b; fi'],
    ['branches', 'A=1\nif [ -z "$A" ]; then OS_X=a; elif test -n "$A"; then OS_X=b; else\nOS_X=c\nfi'],
    ['a here document', "OS_X=a\ncat >/dev/null <<'END'\nOS_X=b\nit's\nEND\nOS_X=${OS_X}c"],
    ['a function', 'OS_X=a\nfunction f {\n  unset OS_X\n}\ng() { :; }\nOS_X=${OS_X}b'],
  ])('evaluates a script with %s to the same value as bash', (_, script) => {
    expect(parseOpenrc(script).get('OS_X')?.value).toBe(byShell(script, 'OS_X'));
  });

  test.each([
    ['before a variable', 'source FILE\nOS_X=${OS_X}c', 'OS_X=b'],
    ['after a variable', 'OS_X=a\n. "FILE"', 'export OS_X=${OS_X}b'],
    ['in a branch that is skipped', 'OS_X=a\n[ -z "$OS_X" ] && source FILE', 'OS_X=b'],
    ['by a variable', 'F=FILE\nsource $F', 'OS_X=b'],
    ['that names itself', 'source FILE', 'if [ -z "$OS_X" ]; then OS_X=b; source FILE; fi'],
    ['that is missing', 'OS_X=a\nsource FILE.missing 2> /dev/null', ''],
  ])('matches bash for a file that is sourced %s', (_, template, sourced) => {
    const directory = mkdtempSync(join(tmpdir(), 'quarry-openrc-'));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const file = join(directory, 'other');
    writeFileSync(file, sourced.replace('FILE', file));
    const script = template.replace('FILE', file);
    const variables = parseOpenrc(script, (path) => (path === file ? readFileSync(path, 'utf8') : undefined));
    expect(variables.get('OS_X')?.value).toBe(byShell(script, 'OS_X'));
  });

  test('reads the account from a sourced file in the same directory, unless other users can read its password', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'quarry-openrc-'));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const [openrc, account] = [join(directory, 'openrc'), join(directory, 'account')];
    writeFileSync(openrc, 'OS_AUTH_URL=http://k OS_USERNAME=a OS_PROJECT_NAME=p\n. ./account', { mode: 0o600 });
    writeFileSync(account, 'OS_USERNAME=b OS_PASSWORD=x\nsource account', { mode: 0o600 });
    expect((await readCredentials(openrc, {})).who).toBe('user b');
    chmodSync(account, 0o644);
    await expect(readCredentials(openrc, {})).rejects.toThrow(`${account}: other users may read it`);
  });

  test('accepts a byte order mark and Windows line endings', () => {
    expect(parseOpenrc('\uFEFFexport OS_X=a\r\nexport OS_Y=b\r\n').get('OS_X')?.value).toBe('a');
  });

  test.each([
    'if [ -e /x ]; then\n  OS_X=a\nelse\n  OS_X=b\nfi',
    'OS_X=a\n[ -e /x ] && OS_X=b',
    'OS_X=a\nother_cloud() {\n  export OS_X=b\n}',
    'OS_X=a\ncase $1 in\n  x)\n    OS_X=b;;\nesac',
  ])('does not guess which assignment a shell would run in %j', (script) => {
    expect(parseOpenrc(script).get('OS_X')).toMatchObject({ value: undefined });
  });

  test('leaves a value undefined if it depends on a command or an unknown variable', () => {
    const variables = parseOpenrc('\nOS_X=$(cat secret)\nOS_Y=`cat secret`\nOS_Z="$UNKNOWN"');
    expect(variables.get('OS_X')).toEqual({ value: undefined, line: 2 });
    expect(variables.get('OS_Y')).toEqual({ value: undefined, line: 3 });
    expect(variables.get('OS_Z')).toEqual({ value: undefined, line: 4 });
  });
});
