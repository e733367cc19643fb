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
    ['a plain export', 'export OS_X=a'],
    ['single quotes', 'OS_X=\'a $b `c` # d \\ "e"\''],
    ['double quotes', 'OS_X="a \\$b \\"c\\" \\d # e \\\\ \\`f\\`"'],
    ['escapes', 'OS_X=a\\ b\\#c\\\\'],
    ['mixed quoting within a word', `OS_X=a'b c'"d e"f`],
    ['a comment after the value', 'OS_X=a#b # c'],
    ['a comment with an apostrophe', "# the operator's\nexport OS_X=a"],
    ['two assignments on one line', 'export OS_Y=1 OS_X=a; export OS_Z=2'],
    ['multiple commands on one line', 'export OS_Y=1;export OS_Z=2; export OS_X=a'],
    ['a reference to an earlier variable', 'HOST=10.0.0.1\nexport OS_X=http://$HOST:5000/${OS_NONE:-v3}'],
    ['a multiline value', 'OS_X="a\nb"\n'],
    ['a line continuation', 'export \\\n  OS_X=a\\\nb'],
    ['non-ASCII characters', 'export OS_X=Überprüfung-検証'],
    ['a variable that is set twice', 'OS_X=a\nOS_X=b'],
    ['a condition', 'export OS_X=a\nif [ -z "$OS_X" ]; then unset OS_X; fi'],
    ['a command right after the value', 'export OS_X=a;export OS_Y=b'],
    ['unset', 'for i in 1; do :; done\nA=a\nunset -v B A\nOS_X=${A-b}'],
    ['a multiline condition', 'OS_X=a\nif [ -z "$OS_X" ]; then\n  unset OS_X\nfi'],
    ['defaults for an empty variable', 'A=\nOS_X=${A:-a}${A-b}'],
    ['literal dollar signs', 'OS_X="a$%b$"'],
    ['readonly', 'readonly OS_X=a'],
    ['an empty value', 'OS_X='],
    ['an apostrophe at the end', "OS_X='a'\\'"],
    ['a quoted assignment', 'export "OS_X=a b"'],
    ['a name before the assignment', 'export OS_Y OS_X=a'],
    ['an append with +=', 'OS_X=a\nOS_X+=b'],
    ['a non-breaking space', 'OS_X=a\u00A0b'],
    ['an assignment that applies to only one command', 'OS_X=a\nOS_X=b true'],
    ['commands joined by &&', 'export OS_Y=1 && export OS_X=a&&export OS_Z=2'],
    ['a default after ||', 'OS_X=a\n[ -n "$OS_X" ] || OS_X=b'],
    ['a prompt that is skipped', 'OS_X=a\nif [ -z "$OS_X" ]; then\n  read -r IN\n  export OS_X=$IN\nfi'],
    ['a single-line condition', 'OS_X=\nif [ -z "$OS_X" ]; then export OS_X=b; fi'],
    ['branches', 'A=1\nif [ -z "$A" ]; then OS_X=a; elif test -n "$A"; then OS_X=b; else\nOS_X=c\nfi'],
    ['a here document', "OS_X=a\ncat >/dev/null <<'END'\nOS_X=b\nit's\nEND\nOS_X=${OS_X}c"],
    ['a function', 'OS_X=a\nfunction f {\n  unset OS_X\n}\ng() { :; }\nOS_X=${OS_X}b'],
  ])('evaluates a script with %s to the same value as bash', (_, script) => {
    expect(parseOpenrc(script).get('OS_X')?.value).toBe(byShell(script, 'OS_X'));
  });

  test.each([
    ['before an assignment', 'source FILE\nOS_X=${OS_X}c', 'OS_X=b'],
    ['after an assignment', 'OS_X=a\n. "FILE"', 'export OS_X=${OS_X}b'],
    ['in a branch that is skipped', 'OS_X=a\n[ -z "$OS_X" ] && source FILE', 'OS_X=b'],
    ['through a variable', 'F=FILE\nsource $F', 'OS_X=b'],
    ['recursively', 'source FILE', 'if [ -z "$OS_X" ]; then OS_X=b; source FILE; fi'],
    ['but missing', 'OS_X=a\nsource FILE.missing 2> /dev/null', ''],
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
    await expect(readCredentials(openrc, {})).rejects.toThrow(`${account}: the file is accessible to other users`);
  });

  test('accepts Windows line endings', () => {
    expect(parseOpenrc('export OS_X=a\r\nexport OS_Y=b\r\n').get('OS_X')?.value).toBe('a');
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
