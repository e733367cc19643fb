import { mkdir, mkdtemp, readdir, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { openSpool, type SpoolOptions } from '../../src/spool.ts';

const MIB = 2 ** 20;
let parent: string;
let directory: string;

beforeEach(async () => {
  parent = await mkdtemp(join(tmpdir(), 'quarry-spool-'));
  directory = join(parent, 'spool');
});

afterEach(() => rm(parent, { recursive: true, force: true }));

function open(options: Partial<SpoolOptions> = {}): ReturnType<typeof openSpool> {
  const limits = { fileBytes: MIB, maxBytes: MIB, minFree: 0, reserveBytes: 0 };
  return openSpool({ logger: silentLogger }, { directory, ...limits, ...options });
}

describe('Spool', () => {
  test('creates a private directory and unlinks its files while they are in use', async () => {
    const spool = await open();
    const file = (await spool.create()) ?? expect.fail('the spool is full');
    await file.append([Buffer.alloc(MIB)]);
    expect((await stat(directory)).mode & 0o777).toBe(0o700);
    expect(await readdir(directory)).toEqual([]); // unlinked, so it cannot outlive the process
    await file.release();
    expect(spool.usedBytes).toBe(0);
  });

  test('removes spool files left behind by a killed process, and leaves other files alone', async () => {
    await mkdir(directory);
    await writeFile(join(directory, 'upload-4711-0.spool'), 'left over');
    await writeFile(join(directory, 'notes.txt'), 'not ours');
    await open();
    expect(await readdir(directory)).toEqual(['notes.txt']);
  });

  test('returns each byte of a spool file exactly once', async () => {
    const into = Buffer.alloc(MIB);
    const file = (await (await open()).create()) ?? expect.fail('the spool is full');
    for (const text of ['first', 'second']) {
      await file.append([]);
      await file.append([Buffer.from(text), Buffer.from('!')]);
      expect(into.toString('utf8', 0, await file.read(into))).toBe(`${text}!`);
      expect(file.unreadBytes()).toBe(0);
    }
    await file.release();
  });

  test('allows a new file in a full spool once another file is released', async () => {
    const spool = await open();
    for (let round = 0; round < 2; round += 1) {
      const [file, other] = await Promise.all([spool.create(), spool.create()]);
      expect(file).toBeDefined();
      expect(other).toBeUndefined();
      await file?.release();
    }
  });

  test.for([{ reserveBytes: Number.MAX_SAFE_INTEGER }, { minFree: 1 }])(
    'does not create a file that would violate the free space limit %o',
    async (limit) => {
      const spool = await open(limit);
      expect(await spool.create()).toBeUndefined();
      expect(spool.usedBytes).toBe(0);
    },
  );

  test('fails with GATEWAY_NO_SPOOL if the directory cannot be created', async () => {
    await writeFile(join(parent, 'file'), '');
    await expect(open({ directory: join(parent, 'file', 'spool') })).rejects.toMatchObject({
      code: 'GATEWAY_NO_SPOOL',
    });
  });
});
