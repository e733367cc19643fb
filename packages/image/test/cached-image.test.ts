import {
  chmod,
  link,
  mkdir,
  mkdtemp,
  open,
  readdir,
  readFile,
  rm,
  stat,
  writeFile,
  type FileHandle,
} from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createManifestBuilder, fixed64k, publicScope } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { destinationFailure } from '../src/file/destination.ts';
import { checkSpace, createPartFile, dataBytesOf, writeCachedImage } from '../src/index.ts';
import { diskImage, noise } from './support/any-image.ts';
import { plantCorruptPack } from './support/corrupt-pack.ts';
import { createTestNode, ingestBytes } from './support/test-node.ts';

const CHUNK = 65536;
const image = Buffer.concat([diskImage(3, 1), Buffer.alloc(40 * CHUNK), noise(5 * CHUNK, 2), Buffer.alloc(7 * CHUNK)]);

let directory = '';
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-rebuild-'));
});
afterEach(() => rm(directory, { recursive: true }));

/** Writes the image the way `quarry fetch --overwrite` does. */
async function overwrite(destination: string): Promise<void> {
  const size = { fileBytes: image.length, dataBytes: 8 * CHUNK };
  const file = await createPartFile(createTestNode(), destination, { ...size, mayOverwrite: true });
  await file.write(image.subarray(0, 3 * CHUNK), 0);
  await file.write(image.subarray(43 * CHUNK, 48 * CHUNK), 43 * CHUNK);
  await file.publish();
}

describe('writeCachedImage', () => {
  test('writes a sparse file that is identical to the image', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    const destination = join(directory, 'image');
    await writeCachedImage(node, manifest, destination);
    expect((await readFile(destination)).equals(image)).toBe(true);
    expect((await stat(destination)).blocks * 512).toBeLessThan(12 * CHUNK);
    expect(await readdir(directory)).toEqual(['image']);
  });

  test('writes an empty image', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, Buffer.alloc(0));
    await writeCachedImage(node, manifest, join(directory, 'image'));
    expect(await readFile(join(directory, 'image'))).toEqual(Buffer.alloc(0));
  });
});

describe('writeCachedImage with corrupt or missing data', () => {
  test('reports a corrupt chunk and marks it as absent', async () => {
    const seeder = createTestNode();
    const { manifest } = await ingestBytes(seeder, image);
    const node = createTestNode();
    const { pack } = await plantCorruptPack(seeder, manifest, node.cache, { corruptChunk: 6 });
    const write = () => writeCachedImage(node, manifest, join(directory, 'image'));
    await expect(write()).rejects.toMatchObject({ code: 'IMAGE_CHUNK_BAD', details: { pack, chunks: [6] } });
    await expect(write()).rejects.toMatchObject({ code: 'IMAGE_CHUNKS_ABSENT', details: { offset: 46 * CHUNK } });
    expect(await readdir(directory)).toEqual([]);
  });

  test('fails with IMAGE_UNKNOWN_LAYOUT if the cache does not know a pack', async () => {
    const { manifest } = await ingestBytes(createTestNode(), image);
    await expect(writeCachedImage(createTestNode(), manifest, join(directory, 'image'))).rejects.toMatchObject({
      code: 'IMAGE_UNKNOWN_LAYOUT',
    });
  });

  test('rejects a manifest that does not match its packs', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, Buffer.concat([diskImage(2, 1), noise(512, 4)]));
    const [pack] = manifest.packs;
    if (!pack) throw new Error('expected the image to have a pack');
    const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
    builder.addChunk(pack, 2, CHUNK); // this chunk is only 512 bytes long
    await expect(writeCachedImage(node, builder.build(), join(directory, 'image'))).rejects.toMatchObject({
      code: 'IMAGE_BAD_MANIFEST',
    });
  });
});

describe('destination files', () => {
  test('preserves an existing file unless overwriting is allowed', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    const destination = join(directory, 'image');
    await writeFile(destination, 'precious');
    await expect(writeCachedImage(node, manifest, destination)).rejects.toMatchObject({
      code: 'IMAGE_DESTINATION_EXISTS',
    });
    expect(await readFile(destination, 'utf8')).toBe('precious');
    await overwrite(destination);
    expect((await readFile(destination)).equals(image)).toBe(true);
  });

  test('refuses to replace a file whose owner and mode cannot be preserved', async () => {
    const destination = join(directory, 'image');
    await writeFile(destination, 'old');
    await using anyFile = await open(destination);
    // Simulate the failure, because only root can create a file that is owned by another user.
    using _chmod = vi.spyOn(Object.getPrototypeOf(anyFile), 'chmod').mockRejectedValue(new Error('EPERM'));
    await expect(overwrite(destination)).rejects.toThrow('preserving its owner and mode');
    expect(await readFile(destination, 'utf8')).toBe('old');
    expect(await readdir(directory)).toEqual(['image']);
  });

  test('leaves the existing file unchanged when aborted during the final sync', async () => {
    const destination = join(directory, 'image');
    await writeFile(destination, 'old');
    await using anyFile = await open(destination);
    const file = await createPartFile(createTestNode(), destination, {
      fileBytes: 1,
      dataBytes: 1,
      mayOverwrite: true,
    });
    const stop = new AbortController();
    const reason = new Error('stopped');
    using _sync = vi
      .spyOn(Object.getPrototypeOf(anyFile) as FileHandle, 'sync')
      .mockImplementation(async () => stop.abort(reason));
    await expect(file.publish({ signal: stop.signal })).rejects.toBe(reason);
    await file.discard();
    expect(await readFile(destination, 'utf8')).toBe('old');
    expect(await readdir(directory)).toEqual(['image']);
  });

  test('does not overwrite a file that is created while the image is being written', async () => {
    const destination = join(directory, 'image');
    const file = await createPartFile(createTestNode(), destination, {
      fileBytes: 1,
      dataBytes: 1,
      mayOverwrite: false,
    });
    await writeFile(destination, 'precious');
    await expect(file.publish()).rejects.toMatchObject({ code: 'IMAGE_DESTINATION_EXISTS' });
    await file.discard();
    expect(await readFile(destination, 'utf8')).toBe('precious');
    expect(await readdir(directory)).toEqual(['image']);
  });

  test.for([
    [
      'in a missing directory',
      'ENOENT',
      'does not exist',
      async (at: string) => rm(join(at, '..'), { recursive: true }),
    ],
    [
      'below a regular file',
      'ENOTDIR',
      'not a directory',
      async (at: string) => (await rm(join(at, '..'), { recursive: true }), writeFile(join(at, '..'), '')),
    ],
  ] as const)('rejects a destination %s, and reports the reason', async ([, systemCode, advice, prepare]) => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    const destination = join(directory, 'sub', 'image');
    await mkdir(join(directory, 'sub'));
    await prepare(destination);
    await expect(writeCachedImage(node, manifest, destination)).rejects.toMatchObject({
      code: 'IMAGE_DESTINATION_UNUSABLE',
      message: expect.stringContaining(advice),
      details: { destination, systemCode },
    });
  });

  test('rejects a destination that is not writable, and reports the system error code', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    await expect(writeCachedImage(node, manifest, '/sys/image')).rejects.toMatchObject({
      code: 'IMAGE_DESTINATION_UNUSABLE',
      details: { destination: '/sys/image', systemCode: expect.stringMatching(/^(EACCES|EPERM|EROFS)$/) },
    });
  });

  test('rejects a destination that is not a regular file', async () => {
    await expect(overwrite('/dev/full')).rejects.toMatchObject({
      code: 'IMAGE_DESTINATION_UNUSABLE',
      message: expect.stringContaining('not a regular file'),
    });
  });

  test('maps ENOSPC and EDQUOT to IMAGE_NO_SPACE', () => {
    for (const code of ['ENOSPC', 'EDQUOT']) {
      const cause = Object.assign(new Error('write'), { code });
      expect(destinationFailure('/images/noble', 'writing', cause)).toMatchObject({
        code: 'IMAGE_NO_SPACE',
        message: expect.stringContaining('/images/noble'),
        canRetry: true,
        cause,
      });
    }
  });

  test('removes only the temporary files that killed processes left for the same destination', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    const others = ['.other.quarry-0123456789ab.part', '.image.part', '.image.quarry-notes'];
    for (const name of ['.image.quarry-0123456789ab.part', ...others]) await writeFile(join(directory, name), 'x');
    await writeCachedImage(node, manifest, join(directory, 'image'));
    expect((await readdir(directory)).toSorted()).toEqual([...others, 'image'].toSorted());
  });

  test('keeps the temporary file of another process that is still running', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    const others = [`.image.quarry-${process.ppid}-0123456789ab.part`];
    for (const name of others) await writeFile(join(directory, name), 'x');
    await writeCachedImage(node, manifest, join(directory, 'image'));
    expect((await readdir(directory)).toSorted()).toEqual([...others, 'image']);
  });

  test("preserves a replaced file's mode, and leaves its other hard links unchanged", async () => {
    const at = (name: string): string => join(directory, name);
    for (const name of ['moded', 'linked']) await writeFile(at(name), 'old');
    await chmod(at('moded'), 0o640);
    await link(at('linked'), at('other name'));
    for (const name of ['moded', 'linked']) await overwrite(at(name));
    expect((await stat(at('moded'))).mode & 0o7777).toBe(0o640);
    for (const name of ['moded', 'linked']) expect((await readFile(at(name))).equals(image)).toBe(true);
    expect(await readFile(at('other name'), 'utf8')).toBe('old');
    expect((await stat(at('linked'))).blocks * 512).toBeLessThan(12 * CHUNK);
    expect(await readdir(directory)).toHaveLength(3);
  });

  test('reports insufficient free space before writing anything', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    expect(dataBytesOf(manifest)).toBe(8 * CHUNK);
    await checkSpace(join(directory, 'image'), 8 * CHUNK);
    await expect(checkSpace(join(directory, 'image'), 2 ** 60)).rejects.toMatchObject({
      code: 'IMAGE_NO_SPACE',
      message: expect.stringContaining('Free some space'),
    });
  });

  test('fails one of two concurrent writes to the same destination with IMAGE_DESTINATION_EXISTS', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    const destination = join(directory, 'image');
    const results = await Promise.allSettled(
      [1, 2].map((seed) => writeCachedImage({ ...node, random: createSeededRandom(seed) }, manifest, destination)),
    );
    expect(results.map(({ status }) => status).toSorted()).toEqual(['fulfilled', 'rejected']);
    expect(results.find(({ status }) => status === 'rejected')).toMatchObject({
      reason: { code: 'IMAGE_DESTINATION_EXISTS' },
    });
    expect(await readdir(directory)).toEqual(['image']);
  });

  test('supports a destination name of the maximum length', async () => {
    const node = createTestNode();
    const { manifest } = await ingestBytes(node, image);
    const name = 'n'.repeat(255);
    await writeCachedImage(node, manifest, join(directory, name));
    expect(await readdir(directory)).toEqual([name]);
  });
});
