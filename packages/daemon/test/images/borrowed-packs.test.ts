// What a rehearsal leaves in a store on disk.
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { chunkOffset, chunksOf, createManifestBuilder, fixed64k, imageRef, signImageRecord } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { createLifecycle } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { deps, packPath, temporaryStore } from '../../../store/test/temporary-store.ts';
import { openBorrowedPacks } from '../../src/images/borrowed-packs.ts';
import { createSigner } from '../support/signer.ts';

const CHUNK = 64 * 1024;
const sample = samplePack({ seed: 1, chunkCount: 15, chunkBytes: () => CHUNK });
const { descriptor } = sample;
const { id, domain } = descriptor;

/** The host has the piece 2 of four, each with four chunks. A rehearsal adds the others. */
async function rehearse() {
  const [temporary, lifecycle] = [await temporaryStore(), createLifecycle()];
  onTestFinished(async () => {
    await lifecycle.close();
    await temporary.dispose();
  });
  const { packs, images: catalog } = temporary.store;
  const journal = join(temporary.directory, 'rehearsal.json');
  const { store, borrowed } = await openBorrowedPacks({ ...deps, store: packs, catalog }, journal, lifecycle);
  await packs.addPack(descriptor);
  await packs.writePiece(sample.piece(2));
  const reference = await borrowed.borrow([id], async () => {});
  for (const piece of [0, 1, 3]) await packs.writePiece(sample.piece(piece));
  await packs.sync();
  const end = async (): Promise<number[]> => {
    reference.release();
    await borrowed.restore();
    const { packs: reopened } = await temporary.reopen();
    const chunks = [...chunksOf(reopened.present(id) ?? { chunkCount: 0, bits: new Uint8Array() })];
    await reopened.verify();
    expect(reopened.usage().presentBytes).toBe(chunks.length * CHUNK);
    return chunks;
  };
  return { store, catalog, end, path: packPath(temporary.directory, id) };
}

test('the file of a pack that the host had in part keeps no byte of a rehearsal', async () => {
  const { end, path } = await rehearse();
  expect(await end()).toEqual([8, 9, 10, 11]);
  const added = (await readFile(path)).fill(0, chunkOffset(descriptor, 8), chunkOffset(descriptor, 12));
  expect(added.equals(Buffer.alloc(added.length))).toBe(true);
});

test('a real download keeps a chunk that shares a piece with chunks of a rehearsal', async () => {
  const { store, catalog, end } = await rehearse();
  const builder = createManifestBuilder({ domain, cutter: fixed64k });
  builder.addChunk(id, 1, CHUNK);
  const manifest = builder.build({});
  const fields = { ref: imageRef('real'), domain, imageBytes: CHUNK, hash: undefined, manifest: manifest.id };
  const reference = store.reference([id]);
  await catalog.putManifest(manifest);
  await catalog.putRecord(await signImageRecord({ ...fields, publishedAtMs: 0 }, createSigner()));
  reference.release();
  expect(await end()).toEqual([1, 8, 9, 10, 11]);
});
