import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { uniqueBytes } from './unique-chunks.ts';

const KiB = 1024;
const chunkBytes = 64 * KiB;

let dir = '';
beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'quarry-unique-'));
});
afterAll(() => rm(dir, { recursive: true }));

/**
 * Writes a file with one 64 KiB chunk per letter, filled with that letter (or with zeros for a dot), followed by
 * `tail`.
 */
async function fileOf(letters: string, tail: Buffer = Buffer.alloc(0)): Promise<string> {
  const path = join(dir, `${letters.replaceAll('.', '0')}-${tail.length}`);
  const chunks = letters.split('').map((letter) => Buffer.alloc(chunkBytes, letter === '.' ? 0 : letter));
  await writeFile(path, Buffer.concat([...chunks, tail]));
  return path;
}

describe('unique bytes to download with fixed 64 KiB chunks', () => {
  test('counts each distinct chunk once if no files are held', async () => {
    expect(await uniqueBytes([], await fileOf('abcab'), 'fixed-64k')).toEqual({ bytes: 3 * chunkBytes, chunks: 3 });
  });

  test('does not count a chunk that a held file contains at a different aligned offset', async () => {
    const held = [await fileOf('ab'), await fileOf('zzzzc')];
    expect(await uniqueBytes(held, await fileOf('cdba'), 'fixed-64k')).toEqual({ bytes: chunkBytes, chunks: 1 });
  });

  test('never counts zero chunks, including a short final one', async () => {
    const wanted = await fileOf('.a..', Buffer.alloc(5000));
    expect(await uniqueBytes([], wanted, 'fixed-64k')).toEqual({ bytes: chunkBytes, chunks: 1 });
  });

  test('counts a short final chunk by its own length, and does not match it to a longer chunk with the same prefix', async () => {
    const wanted = await fileOf('a', Buffer.alloc(1000, 'a'));
    expect(await uniqueBytes([await fileOf('a')], wanted, 'fixed-64k')).toEqual({ bytes: 1000, chunks: 1 });
  });

  test('counts a chunk whose data is held only at an offset that is not a multiple of 64 KiB', async () => {
    const shifted = join(dir, 'shifted');
    await writeFile(
      shifted,
      Buffer.concat([Buffer.from('one byte more'), Buffer.alloc(chunkBytes, 'a'), Buffer.alloc(1, 'b')]),
    );
    expect(await uniqueBytes([shifted], await fileOf('a'), 'fixed-64k')).toEqual({ bytes: chunkBytes, chunks: 1 });
  });

  test('chunks a file larger than the read buffer correctly across buffer boundaries', async () => {
    const letters = 'abcdefghijklmnopqrstuvwxyz'.repeat(6);
    expect(await uniqueBytes([], await fileOf(letters), 'fixed-64k')).toEqual({ bytes: 26 * chunkBytes, chunks: 26 });
    expect(await uniqueBytes([await fileOf('mno')], await fileOf(letters), 'fixed-64k')).toMatchObject({ chunks: 23 });
  });

  test('counts nothing for an empty file', async () => {
    expect(await uniqueBytes([], await fileOf(''), 'fixed-64k')).toEqual({ bytes: 0, chunks: 0 });
  });
});
