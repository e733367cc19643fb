import { createHash, randomUUID } from 'node:crypto';
import { mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createCompute } from '@quarry/image';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { CHUNK, publishRawImage } from '../../files/test/lazy/sample-raw-image.ts';
import { connect } from '../../image/test/support/fetch-node.ts';
import { createTestNode } from '../../image/test/support/test-node.ts';
import { verifyBaseFiles } from '../src/doctor/verify-base-files.ts';
import { baseFilesOf, lazyTargetOf } from '../src/writer/instance-files.ts';

async function start() {
  const baseDirectory = await mkdtemp(join(tmpdir(), 'quarry-verify-'));
  const compute = createCompute({ maxThreads: 1 });
  onTestFinished(() => compute.close());
  onTestFinished(() => rm(baseDirectory, { recursive: true }));
  const seeder = createTestNode();
  const rawImage = await publishRawImage(seeder, randomUUID(), [1, 0, 2, 0]);
  const { ref, imageBytes } = rawImage.record;
  const hash = { algorithm: 'sha256', value: createHash('sha256').update(rawImage.bytes).digest('hex') } as const;
  const findSigned = async () => ({ key: { ref, imageBytes, hash }, rawImage });
  const deps = { ...connect(createTestNode(), [seeder], [seeder]), compute, findSigned };
  const verify = async (more: Partial<Parameters<typeof verifyBaseFiles>[2]> = {}): Promise<string[]> => {
    const options = { images: [ref], signal: new AbortController().signal, onProgress() {}, ...more };
    return (await verifyBaseFiles(deps, baseDirectory, options)).map(({ result }) => result);
  };
  const path = baseFilesOf({ baseDirectory }, ref).base;
  await writeFile(path, rawImage.bytes);
  return { rawImage, path, verify };
}

test('reports a base file as corrupt if any byte differs, a cluster is zeroed, or the size differs', async () => {
  const { rawImage, path, verify } = await start();
  const { bytes } = rawImage;
  const expectWrong = async (content: Uint8Array): Promise<void> => {
    await writeFile(path, content);
    expect(await verify()).toEqual(['wrong']);
  };
  expect(await verify()).toEqual(['right']);
  await expectWrong(Buffer.from(bytes).fill(0, 0, CHUNK));
  await expectWrong(bytes.subarray(0, -CHUNK));
  const withOtherByte = (at: number) => expectWrong(bytes.with(at, bytes.readUInt8(at) ^ 1));
  await fc.assert(fc.property(fc.nat(bytes.length - 1), withOtherByte), { numRuns: 10 });
});

test('reports the file of an unknown image and a link to a different lazy file as unchecked', async () => {
  const { path, verify } = await start();
  expect(await verify({ images: [] })).toEqual(['unchecked']);
  await rm(path);
  await symlink(lazyTargetOf('0'.repeat(64)), path);
  expect(await verify()).toEqual(['unchecked']);
});

test('reports progress while verifying base files, and rejects if it is interrupted', async () => {
  const { verify } = await start();
  const ending = new AbortController();
  const onProgress = (): void => ending.abort(new Error('interrupted'));
  await expect(verify({ signal: ending.signal, onProgress })).rejects.toThrow('interrupted');
});
