// The promise: an image replaces the file that the kernel opens for the destination, and no other file.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, open, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createSeededRandom } from '@quarry/runtime';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { describeIf } from '../../../test/setup/describe-with.ts';
import { createPartFile } from '../src/index.ts';

const LINKS = {
  link: 'file',
  chain: 'link',
  'one/up': '../file',
  'one/across': '../two/deep',
  'two/link': 'file',
  // The kernel finds two/file. A normalised path would name one/file.
  'one/back': 'across/../file',
  'host-only': 'only-on-host',
  // Each target fits into a path, and both together do not.
  long: `${'./'.repeat(1500)}longer`,
  longer: `${'./'.repeat(1500)}file`,
  loop: 'loop',
  dangling: 'nothing',
};
const FILES = ['file', 'one/file', 'two/file'];
const LINKS_TO_FILES = ['link', 'chain', 'one/up', 'one/back', 'one/across/../link', 'long'];

let directory = '';
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-destination-'));
  await fill(directory);
});
afterEach(() => rm(directory, { recursive: true }));

async function fill(root: string): Promise<void> {
  for (const name of ['one', 'two/deep']) await mkdir(join(root, name), { recursive: true });
  for (const name of FILES) await writeFile(join(root, name), 'old');
  for (const [name, target] of Object.entries(LINKS)) await symlink(target, join(root, name));
}

async function overwrite(destination: string): Promise<void> {
  const options = { fileBytes: 3, dataBytes: 3, mayOverwrite: true };
  const file = await createPartFile({ random: createSeededRandom(1) }, destination, options);
  await file.write(Buffer.from('new'), 0);
  await file.publish();
}

async function countReplaced(root: string): Promise<number> {
  const texts = await Promise.all(FILES.map((name) => readFile(join(root, name), 'utf8')));
  return texts.filter((text) => text !== 'old').length;
}

test.each(LINKS_TO_FILES)('an image replaces only the file behind %s', async (name) => {
  await overwrite(`${directory}/${name}`);
  expect(await readFile(`${directory}/${name}`, 'utf8')).toBe('new');
  expect(await countReplaced(directory)).toBe(1);
});

test.each(['loop', 'dangling'])('the link %s is refused', async (name) => {
  await expect(overwrite(join(directory, name))).rejects.toThrow('it is a link that leads to no file');
});

test('a link to a path that is not UTF-8 is refused', async () => {
  const target = Buffer.from([0xff]);
  const decoded = join(directory, target.toString());
  await writeFile(Buffer.concat([Buffer.from(`${directory}/`), target]), 'old');
  await writeFile(decoded, 'old');
  await symlink(target, join(directory, 'latin'));
  await expect(overwrite(join(directory, 'latin'))).rejects.toThrow('not valid UTF-8');
  expect(await readFile(decoded, 'utf8')).toBe('old');
});

test('a link of /proc is refused, because its text may name another file', async () => {
  const deleted = await open(join(directory, 'file'));
  onTestFinished(() => deleted.close());
  await rm(join(directory, 'file'));
  await writeFile(join(directory, 'file (deleted)'), 'old');
  await symlink(`/proc/self/fd/${deleted.fd}`, join(directory, 'descriptor'));
  await expect(overwrite(join(directory, 'descriptor'))).rejects.toMatchObject({ code: 'IMAGE_DESTINATION_UNUSABLE' });
  expect(await readFile(join(directory, 'file (deleted)'), 'utf8')).toBe('old');
});

/** Mounts a file system that only one process sees, and keeps it until standard input ends. */
const PRIVATE_MOUNT = ['--map-root-user', '--mount', 'sh', '-c', 'mount -t tmpfs tmpfs "$0" && echo && exec cat'];
const canMount = spawnSync('unshare', [...PRIVATE_MOUNT, tmpdir()]).status === 0;

/** Resolves to the path of `directory` in a container, which has other files of the same names there. */
async function startContainer(): Promise<string> {
  const container = spawn('unshare', [...PRIVATE_MOUNT, directory]);
  const closed = once(container, 'close');
  onTestFinished(async () => {
    container.stdin.end();
    await closed;
  });
  await once(container.stdout, 'data');
  const inside = `/proc/${container.pid}/root${directory}`;
  await fill(inside);
  return inside;
}

describeIf(canMount ? [] : ['permission to mount a small disk'], 'in a container', () => {
  test.each(['file', ...LINKS_TO_FILES])('an image replaces the file behind %s, and none of the host', async (name) => {
    const inside = await startContainer();
    await overwrite(`${inside}/${name}`);
    expect(await readFile(`${inside}/${name}`, 'utf8')).toBe('new');
    expect(await countReplaced(inside)).toBe(1);
    expect(await countReplaced(directory)).toBe(0);
  });

  test('an absolute link is refused, because it leads to the host', async () => {
    const inside = await startContainer();
    await symlink(join(directory, 'file'), `${inside}/absolute`);
    await expect(overwrite(`${inside}/absolute`)).rejects.toThrow('has an absolute target');
    expect(await countReplaced(directory)).toBe(0);
  });

  test('a link is refused if only the host has its target', async () => {
    const inside = await startContainer();
    await writeFile(join(directory, 'only-on-host'), 'old');
    await expect(overwrite(`${inside}/host-only`)).rejects.toThrow('it is a link that leads to no file');
    expect(await readFile(join(directory, 'only-on-host'), 'utf8')).toBe('old');
  });
});
