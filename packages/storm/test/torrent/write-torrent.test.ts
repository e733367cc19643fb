import { createHash, randomBytes } from 'node:crypto';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { bencode, pieceBytesOf, writeTorrent } from '../../src/methods/torrent.ts';

it('writes a torrent with the SHA-1 of each 64 KiB piece, including a shorter last piece', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-torrent-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const image = randomBytes(2 * 2 ** 16 + 5);
  await writeFile(join(directory, 'image'), image);
  await writeTorrent(join(directory, 'image'), join(directory, 'torrent'), 'http://127.0.0.1/announce');
  const pieces = [0, 1, 2].map((i) =>
    createHash('sha1')
      .update(image.subarray(i * 2 ** 16, (i + 1) * 2 ** 16))
      .digest(),
  );
  expect(await readFile(join(directory, 'torrent'))).toEqual(
    bencode({
      announce: 'http://127.0.0.1/announce',
      info: {
        length: image.length,
        name: 'image',
        'piece length': 2 ** 16,
        pieces: Buffer.concat(pieces),
        private: 1,
      },
    }),
  );
});

it('sorts dictionary keys when bencoding', () => {
  expect(bencode({ b: { c: 'two' }, a: -3, 'a b': Buffer.from([0xff]) }).toString('latin1')).toBe(
    'd1:ai-3e3:a b1:\u00ff1:bd1:c3:twoee',
  );
});

it('splits large images into at least 512 pieces', () => {
  for (const mib of [32, 100, 512]) expect((mib * 2 ** 20) / pieceBytesOf(mib * 2 ** 20)).toBeGreaterThanOrEqual(512);
  expect(pieceBytesOf(2 ** 40)).toBe(2 ** 20);
  expect(pieceBytesOf(1)).toBe(2 ** 16);
});
