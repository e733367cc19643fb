import { chmod, mkdir, mkdtemp, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { samplePack } from '@quarry/content/conformance';
import { createDiskCache } from '@quarry/cache';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { startChild } from './processes/child.ts';
import { deps } from './temporary-cache.ts';

let parent: string;
let directory: string;
beforeEach(async () => {
  parent = await mkdtemp(join(tmpdir(), 'quarry-directory-'));
  directory = join(parent, 'cache');
});
afterEach(async () => {
  await chmod(parent, 0o700);
  await rm(parent, { recursive: true, force: true });
});

describe('cache directory', () => {
  test('creates a missing cache directory with owner-only permissions', async () => {
    const cache = await createDiskCache(deps, { directory: join(directory, 'below') });
    const pack = samplePack({ seed: 1 });
    await cache.packs.addPack(pack.descriptor);
    await cache.packs.writePiece(pack.piece(0));
    const modes = new Set<string>();
    for (const name of await readdir(join(directory, 'below'), { recursive: true })) {
      if (name.startsWith('index/')) continue; // LevelDB's files, protected by their directory's mode
      const { mode } = await stat(join(directory, 'below', name));
      modes.add((mode & 0o7777777).toString(8));
    }
    await cache.close();
    expect([...modes].sort()).toEqual(['100600', '40700']);
  });

  test('restricts an existing world-readable directory to its owner', async () => {
    await mkdir(directory, { mode: 0o755 });
    await (await createDiskCache(deps, { directory })).close();
    expect((await stat(directory)).mode & 0o777).toBe(0o700);
  });

  test('rejects a directory that another process has locked, and reports the PID', async () => {
    const child = startChild('./lock-cache.ts', [directory]);
    for await (const line of child.lines) if (line === 'open') break;
    await expect(createDiskCache(deps, { directory })).rejects.toMatchObject({
      code: 'CACHE_LOCKED',
      message: `process ${child.process.pid} is using the cache in ${directory}. Stop it, or choose another directory with --data`,
      details: { directory, pid: child.process.pid },
    });
    child.process.stdin?.end();
    expect(await child.closed).toEqual({ code: 0, errors: '' });
    await (await createDiskCache(deps, { directory })).close();
  });

  test('opens the cache immediately after the lock holder is killed', async () => {
    const child = startChild('./lock-cache.ts', [directory]);
    for await (const line of child.lines) if (line === 'open') break;
    child.process.kill('SIGKILL');
    await child.closed;
    await (await createDiskCache(deps, { directory })).close();
  });

  test('rejects a second open of the cache by the same process', async () => {
    const cache = await createDiskCache(deps, { directory });
    await expect(createDiskCache(deps, { directory })).rejects.toMatchObject({
      code: 'CACHE_LOCKED',
      details: { pid: process.pid },
    });
    await cache.close();
  });

  test.for([4, 7])('rejects a cache in format %d without modifying it', async (found) => {
    const pack = samplePack({ seed: 1 });
    const cache = await createDiskCache(deps, { directory });
    await cache.packs.addPack(pack.descriptor);
    await cache.packs.writePiece(pack.piece(0));
    await cache.packs.pin([pack.descriptor.id], 'operator');
    await cache.close();
    await writeFile(join(directory, 'FORMAT'), `quarry-cache ${found}\n`);
    await expect(createDiskCache(deps, { directory })).rejects.toMatchObject({
      code: 'CACHE_VERSION',
      details: { directory, found, known: 5 },
    });
    expect(await readFile(join(directory, 'FORMAT'), 'utf8')).toBe(`quarry-cache ${found}\n`);

    await writeFile(join(directory, 'FORMAT'), 'quarry-cache 5\n');
    const again = await createDiskCache(deps, { directory });
    expect(again.packs.usage()).toMatchObject({ packs: 1, pinnedPacks: 1 });
    await again.close();
  });

  test.for([
    ['empty', ''],
    ['truncated', 'quarry-ca'],
    ['filled with zeros', '\0\0\0\0'],
    ['missing', undefined],
  ] as const)(
    'opens the cache and retains its packs if the FORMAT file is %s after a power failure',
    async ([, text]) => {
      const pack = samplePack({ seed: 1 });
      const cache = await createDiskCache(deps, { directory });
      await cache.packs.addPack(pack.descriptor);
      await cache.close();
      await rm(join(directory, 'FORMAT'));
      if (text !== undefined) await writeFile(join(directory, 'FORMAT'), text);
      const again = await createDiskCache(deps, { directory });
      expect(again.packs.usage().packs).toBe(1);
      await again.close();
      expect(await readFile(join(directory, 'FORMAT'), 'utf8')).toBe('quarry-cache 5\n');
    },
  );

  test('rejects a directory whose FORMAT file was not written by Quarry', async () => {
    await mkdir(directory);
    await writeFile(join(directory, 'FORMAT'), 'something else');
    await expect(createDiskCache(deps, { directory })).rejects.toMatchObject({ code: 'CACHE_UNUSABLE' });
  });

  test('rejects a directory that contains unrelated files without modifying it', async () => {
    await mkdir(directory);
    await writeFile(join(directory, 'thesis.tex'), 'important');
    await expect(createDiskCache(deps, { directory })).rejects.toMatchObject({
      code: 'CACHE_UNUSABLE',
      message: `${directory} contains files that do not belong to Quarry (thesis.tex). Choose an empty directory for the cache`,
    });
    expect(await readdir(directory)).toEqual(['thesis.tex']);
  });

  test('finishes creating a cache whose creation was interrupted by a kill', async () => {
    await mkdir(directory);
    await writeFile(join(directory, 'FORMAT.new'), 'quarry-ca');
    await (await createDiskCache(deps, { directory })).close();
    expect(await readFile(join(directory, 'FORMAT'), 'utf8')).toBe('quarry-cache 5\n');
  });

  test('rejects a cache path that is a file or is under a file', async () => {
    await writeFile(directory, '');
    await expect(createDiskCache(deps, { directory })).rejects.toMatchObject({
      code: 'CACHE_UNUSABLE',
      message: `${directory} is a file. Choose a directory`,
    });
    await expect(createDiskCache(deps, { directory: join(directory, 'below') })).rejects.toMatchObject({
      code: 'CACHE_UNUSABLE',
    });
  });

  test('rejects a cache directory that is not writable', async () => {
    await chmod(parent, 0o500);
    await asOrdinaryUser(async () => {
      await expect(createDiskCache(deps, { directory })).rejects.toMatchObject({
        code: 'CACHE_UNUSABLE',
        message: `${directory} is not writable by this user. Change its owner, or choose another directory with --data`,
      });
    });
  });
});

describe('cache options', () => {
  test.for([
    [{ directory: '' }, 'the cache directory is required'],
    [{ directory: '/x', syncBites: 1 }, 'unknown cache option syncBites'],
    [{ directory: '/x', syncBytes: -1 }, 'syncBytes must be 0 or more, not -1'],
    [{ directory: '/x', syncDelayMs: Number.NaN }, 'syncDelayMs must be 0 or more, not NaN'],
  ] as const)('rejects the invalid options %j', async ([options, message]) => {
    await expect(createDiskCache(deps, options)).rejects.toThrow(new TypeError(message));
  });
});

/** Temporarily drops root privileges, because root bypasses permission checks. */
async function asOrdinaryUser(work: () => Promise<void>): Promise<void> {
  const nobody = 65534;
  const isRoot = process.geteuid?.() === 0;
  if (isRoot) process.seteuid?.(nobody);
  try {
    await work();
  } finally {
    if (isRoot) process.seteuid?.(0);
  }
}
