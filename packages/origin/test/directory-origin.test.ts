import { execFileSync } from 'node:child_process';
import { chmod, mkdir, mkdtemp, open, rm, symlink, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { imageRef, type Origin, type OriginImage, type SkippedItem } from '@quarry/content';
import { systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { createDirectoryOrigin } from '../src/index.ts';
import { makeScratchDirectory, readAll } from './support/scratch.ts';

const MIB = 2 ** 20;

let scratch: Awaited<ReturnType<typeof makeScratchDirectory>>;
let directory: string;
let origin: Origin;

beforeEach(async () => {
  scratch = await makeScratchDirectory();
  directory = join(scratch.path, 'images');
  await mkdir(directory);
  origin = createDirectoryOrigin({ clock: systemClock }, { directory });
});

afterEach(async () => {
  await origin.close();
  await scratch.remove();
});

const at = (name: string): string => join(directory, name);

async function names(onSkipped?: (item: SkippedItem) => void): Promise<string[]> {
  const found: string[] = [];
  for await (const { name } of origin.list({ onSkipped })) found.push(name);
  return found;
}

async function imageOf(name: string, bytes: Uint8Array): Promise<OriginImage> {
  await writeFile(at(name), bytes);
  return await origin.describe(imageRef(name));
}

async function expectCode(work: Promise<unknown>, code: string): Promise<void> {
  await expect(work).rejects.toMatchObject({ code });
}

describe('directory origin', () => {
  test('lists images in name order, excluding dotfiles, subdirectories, special files and external links', async () => {
    await writeFile(join(scratch.path, 'secret'), 'secret');
    await writeFile(at('b.raw'), 'b');
    await writeFile(at('a.qcow2'), 'a');
    await writeFile(at('.a.qcow2.part'), 'a');
    await mkdir(at('nested'));
    await writeFile(join(at('nested'), 'c.raw'), 'c');
    await symlink('a.qcow2', at('latest'));
    await symlink('../secret', at('leak'));
    await symlink('nested/c.raw', at('deep'));
    await symlink('nowhere', at('dangling'));
    await symlink('loop', at('loop'));
    execFileSync('mkfifo', [at('fifo')]);
    const skipped = new Map<string, string>();
    expect(await names(({ name, reason }) => skipped.set(name, reason))).toEqual(['a.qcow2', 'b.raw', 'latest']);
    expect([...skipped.keys()]).toEqual(['dangling', 'deep', 'fifo', 'leak', 'loop', 'nested']);
    expect(skipped.get('nested')).toContain('directory');
    expect(skipped.get('deep')).toContain('link');
    for (const name of [
      'leak',
      'deep',
      'dangling',
      'loop',
      'fifo',
      'nested',
      '.a.qcow2.part',
      'nested/c.raw',
      '../secret',
    ]) {
      await expectCode(origin.describe(imageRef(name)), 'ORIGIN_NOT_FOUND');
    }
  });

  test('skips an unreadable file and still lists the others', async () => {
    // Root can read any file, so the test switches to another user. That user cannot enter the usual temporary
    // directory, hence /var/tmp.
    const reachable = await mkdtemp('/var/tmp/quarry-origin-');
    const own = createDirectoryOrigin({ clock: systemClock }, { directory: reachable });
    const isRoot = process.getuid?.() === 0;
    const skipped: SkippedItem[] = [];
    const found: string[] = [];
    try {
      await chmod(reachable, 0o755);
      for (const name of ['a', 'b', 'c']) await writeFile(join(reachable, name), name);
      await chmod(join(reachable, 'b'), 0);
      if (isRoot) process.seteuid?.(65_534);
      for await (const { name } of own.list({ onSkipped: (item) => skipped.push(item) })) found.push(name);
    } finally {
      if (isRoot) process.seteuid?.(0);
      await own.close();
      await rm(reachable, { recursive: true });
    }
    expect(found).toEqual(['a', 'c']);
    expect(skipped).toMatchObject([{ name: 'b', reason: expect.stringContaining('owner and mode') }]);
  });

  test('skips file names that are not valid UTF-8 or contain a line break', async () => {
    const invalidUtf8 = Buffer.concat([Buffer.from(directory), Buffer.from('/\xff\xfe', 'latin1')]);
    await writeFile(invalidUtf8, 'x');
    await writeFile(at('line\nbreak'), 'x');
    await writeFile(at('fine'), 'x');
    expect(await names()).toEqual(['fine']);
  });

  test('reports a missing directory as retryable, because it might not be mounted yet', async () => {
    const absent = createDirectoryOrigin({ clock: systemClock }, { directory: at('absent') });
    await expect(absent.describe(imageRef('a'))).rejects.toMatchObject({ code: 'ORIGIN_UNAVAILABLE', canRetry: true });
    const listing = (async () => {
      for await (const _ of absent.list());
    })();
    await expect(listing).rejects.toMatchObject({ code: 'ORIGIN_UNAVAILABLE', canRetry: true });
  });

  test('serves an empty file as a zero-byte image', async () => {
    const image = await imageOf('empty', new Uint8Array(0));
    expect(image.imageBytes).toBe(0);
    expect(await readAll(origin.open(image))).toHaveLength(0);
  });

  test('fails with ORIGIN_CHANGED if a symbolic link is repointed to another image', async () => {
    await writeFile(at('a'), 'one');
    await writeFile(at('b'), 'two');
    await symlink('a', at('latest'));
    const image = await origin.describe(imageRef('latest'));
    await symlink('b', at('.new'));
    execFileSync('mv', ['-T', at('.new'), at('latest')]);
    await expectCode(readAll(origin.open(image)), 'ORIGIN_CHANGED');
  });
});

describe('files that change during a read', () => {
  test('fails with ORIGIN_TRUNCATED if the file is truncated during a read', async () => {
    const image = await imageOf('a', Buffer.alloc(4 * MIB, 1));
    const reading = (async () => {
      for await (const _ of origin.open(image)) await truncate(at('a'), 2 * MIB);
    })();
    await expectCode(reading, 'ORIGIN_TRUNCATED');
  });

  test('fails with ORIGIN_CHANGED if the file is modified in place during a read', async () => {
    const image = await imageOf('a', Buffer.alloc(4 * MIB, 1));
    const file = await open(at('a'), 'r+');
    const reading = (async () => {
      for await (const _ of origin.open(image)) await file.write(Buffer.from('other'), 0, 5, 3 * MIB);
    })();
    await expectCode(reading, 'ORIGIN_CHANGED');
    await file.close();
  });

  test('fails with ORIGIN_CHANGED if the file grows during a read', async () => {
    const image = await imageOf('a', Buffer.alloc(4 * MIB, 1));
    const reading = (async () => {
      for await (const _ of origin.open(image)) await truncate(at('a'), 5 * MIB);
    })();
    await expectCode(reading, 'ORIGIN_CHANGED');
  });

  test('finishes reading a file that is deleted while it is open', async () => {
    const image = await imageOf('a', Buffer.alloc(4 * MIB, 1));
    let received = 0;
    for await (const buffer of origin.open(image)) {
      if (received === 0) execFileSync('rm', [at('a')]);
      received += buffer.length;
    }
    expect(received).toBe(4 * MIB);
  });
});

test('reports the holes in a sparse file so that readers can skip them', async () => {
  const file = await open(at('thin'), 'w');
  await file.truncate(2 ** 40);
  await file.write(Buffer.alloc(MIB, 1), 0, MIB, 0);
  await file.write(Buffer.alloc(MIB, 1), 0, MIB, 2 ** 39);
  await file.close();
  const thin = await origin.describe(imageRef('thin'));
  expect(await origin.holesOf?.(thin)).toEqual([
    { offset: MIB, length: 2 ** 39 - MIB },
    { offset: 2 ** 39 + MIB, length: 2 ** 39 - MIB },
  ]);
  const full = await imageOf('full', Buffer.alloc(MIB, 1));
  expect(await origin.holesOf?.(full)).toEqual([]);
});
