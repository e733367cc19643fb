import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { samplePack } from '@quarry/content/conformance';
import { expect, test } from 'vitest';
import { temporaryCache } from './temporary-cache.ts';

async function filesIn(directory: string): Promise<string[]> {
  const entries = await readdir(join(directory, 'packs'), { recursive: true, withFileTypes: true });
  return entries.filter((entry) => entry.isFile()).map(({ name }) => name);
}

test("deletes a discarded pack's files, deferring a referenced pack until release or the next startup", async () => {
  const temporary = await temporaryCache();
  try {
    const { packs } = temporary.cache;
    const samples = [1, 2, 3].map((seed) => samplePack({ seed }));
    for (const sample of samples) {
      await packs.addPack(sample.descriptor);
      for (const piece of sample.pieces()) await packs.writePiece(piece);
    }
    await packs.sync();
    const [free, referenced, held] = samples.map(({ descriptor }) => descriptor.id);
    if (!free || !referenced || !held) throw new Error('expected three sample packs');
    const reference = packs.reference([referenced]);
    packs.reference([held]);
    await packs.discard([free, referenced, held]);
    expect((await filesIn(temporary.directory)).some((name) => name.startsWith(free))).toBe(false);
    expect((await filesIn(temporary.directory)).some((name) => name.startsWith(referenced))).toBe(true);
    reference.release();
    while (await packs.findPack(referenced)) await packs.sync();
    const reopened = await temporary.reopen();
    expect(await filesIn(temporary.directory)).toEqual([]);
    expect(reopened.packs.usage().packs).toBe(0);
  } finally {
    await temporary.dispose();
  }
});

test('defers deleting a discarded pack until its in-flight writes have finished', async () => {
  const temporary = await temporaryCache();
  try {
    const { packs } = temporary.cache;
    const sample = samplePack({ seed: 1, chunkCount: 64 });
    const { id } = sample.descriptor;
    await packs.addPack(sample.descriptor);
    const writes = Array.from({ length: 16 }, (_, piece) => packs.writePiece(sample.piece(piece)));
    const report = await packs.discard([id]);
    expect(report.referencedPacks).toEqual([id]);
    await Promise.all(writes);
    while (await packs.findPack(id)) await packs.sync();
    await temporary.reopen();
    expect(await filesIn(temporary.directory)).toEqual([]);
  } finally {
    await temporary.dispose();
  }
});
