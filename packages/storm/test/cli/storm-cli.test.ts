import { readFile } from 'node:fs/promises';
import { systemClock } from '@quarry/runtime';
import { exitCodes } from '@quarry/scenario';
import { expect, test } from 'vitest';
import { otherMethods, loadTestCli } from '../../src/main.ts';

async function storm(...args: string[]): Promise<{ code: number; out: string; err: string }> {
  let [out, err] = ['', ''];
  const code = await loadTestCli(args, {
    out: { write: (text) => (out += text) },
    err: { write: (text) => (err += text) },
    clock: systemClock,
    signal: new AbortController().signal,
  });
  return { code, out, err };
}

test.each([
  [['--compressed'], 'only new images'],
  [['--scenario', 'nothing-like-it'], 'nothing-like-it'],
  [['month', '--days', '1'], 'from 2 to'],
  [['--scenario', 'same-image', '--hosts', '0'], 'from 1 to 250'],
  [['--scenario', 'same-image', '--link', 'fast'], '20Mbit/s'],
  [['--scenario', 'same-image', '--scale', 'half'], '1/32'],
  [['--scenario', 'same-image', '--against', 'ftp'], 'unknown download method "ftp"'],
  [['--scenari', 'same-image'], '--scenario'],
])('rejects the arguments %j with a hint about valid usage', async (args, hint) => {
  const { code, out, err } = await storm(...args);
  expect(code).toBe(exitCodes.usage.code);
  expect(out).toBe('');
  expect(err).toContain(hint);
});

test('prints --help and --list to standard output', async () => {
  expect(await storm('--help')).toMatchObject({ code: 0, out: expect.stringContaining('--against') });
  expect((await storm('--list')).out).toContain('same-image');
  expect(JSON.parse((await storm('--list', '--json')).out)).toEqual(
    expect.arrayContaining([expect.objectContaining({ name: 'mass-unshelve' })]),
  );
});

test('documents every download method in docs/load-harness.md', async () => {
  const page = await readFile(new URL('../../../../docs/load-harness.md', import.meta.url), 'utf8');
  for (const name of ['quarry', ...otherMethods.map((method) => method.name)]) {
    expect(page).toContain(`\`${name}\``);
  }
});
