// A command takes over the file that a daemon hands over. It may run as root, and the daemon as a user without rights.
import { chmod, chown, link, mkdtemp, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { systemRandom } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createPartFile } from '../src/index.ts';

let directory = '';
const at = (name: string): string => join(directory, name);
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-part-'));
  await writeFile(at('a.taken'), 'image', { mode: 0o600 });
});
afterEach(() => rm(directory, { recursive: true }));

const begin = () =>
  createPartFile({ random: systemRandom }, at('disk'), {
    fileBytes: 5,
    dataBytes: 5,
    mayOverwrite: true,
  });

test('a file that is handed over is moved, and gets the mode of the file that it replaces', async () => {
  await writeFile(at('disk'), 'old');
  await chmod(at('disk'), 0o640);
  const { ino } = await stat(at('a.taken'));
  const part = await begin();
  expect(await part.adopt(at('a.taken'))).toBe(true);
  await part.publish();
  expect(await stat(at('disk'))).toMatchObject({ ino, size: 5, mode: 0o100640 });
});

test('no other file of the host is taken, whatever path the daemon gives', async () => {
  await writeFile(at('secret'), '12345', { mode: 0o600 });
  await writeFile(at('longer.taken'), 'secret', { mode: 0o600 });
  await symlink(at('secret'), at('link.taken'));
  const part = await begin();
  for (const name of ['secret', 'longer.taken', 'link.taken', 'missing.taken'])
    expect([name, await part.adopt(at(name))]).toEqual([name, false]);
  expect(await stat(at('secret'))).toMatchObject({ mode: 0o100600 });
  await part.write(Buffer.from('bytes'), 0);
  await part.publish();
  expect(await readFile(at('disk'), 'utf8')).toBe('bytes');
});

test.skipIf(process.getuid?.() !== 0)('a file that the daemon could not read any more is left to it', async () => {
  await writeFile(at('disk'), 'old');
  await chmod(at('disk'), 0o640);
  await chown(at('a.taken'), 65534, 65534);
  await link(at('a.taken'), at('a.image'));
  const part = await begin();
  expect(await part.adopt(at('a.taken'))).toBe(false);
  await part.discard();
  expect(await stat(at('a.image'))).toMatchObject({ uid: 65534, mode: 0o100600 });
});
