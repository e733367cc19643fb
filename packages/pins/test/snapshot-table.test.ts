import { expect, test } from 'vitest';
import { diskImage, noise } from '../../image/test/support/any-image.ts';
import { ingestPrivate } from '../../image/test/support/private-images.ts';
import { createTestNode } from '../../image/test/support/test-node.ts';
import { createSnapshotTable } from '../src/shelved/snapshot-table.ts';

const CHUNK = 65_536;
const golden = diskImage(16, 1);
const snapshot = Buffer.concat([golden, noise(2 * CHUNK, 2)]);

async function start() {
  const seeder = createTestNode();
  const base = await ingestPrivate(seeder, 'golden', golden);
  const inGlance = { name: 'web-shelved', imageBytes: snapshot.length, baseImage: base.key.ref };
  const table = createSnapshotTable({
    ...seeder,
    trust: { keys: [seeder.signer.publicKey] },
    describe: (ref) =>
      ref === base.key.ref
        ? undefined
        : { ...inGlance, ref, dedupScope: undefined, stage: 'seeded', seeded: undefined },
  });
  const sizeOf = async (name: string, { isBorrowing }: { readonly isBorrowing: boolean }) => {
    const { key } = await ingestPrivate(seeder, name, snapshot, isBorrowing ? { base } : {});
    return (await table.find(key.ref, []))?.size;
  };
  return { base, table, inGlance, sizeOf };
}

test('counts borrowed packs as base packs, and only the changed blocks as the size of a snapshot', async () => {
  const { base, sizeOf } = await start();
  expect(await sizeOf('borrowing', { isBorrowing: true })).toEqual({
    bytes: 2 * CHUNK,
    basePacks: new Map([[base.manifest.packs[0], golden.length]]),
    baseBytes: golden.length,
  });
  expect(await sizeOf('whole', { isBorrowing: false })).toMatchObject({ bytes: snapshot.length, baseBytes: 0 });
});

test('does not estimate the size of an unread snapshot from a snapshot that borrows packs', async () => {
  const { table, inGlance, sizeOf } = await start();
  await sizeOf('borrowing', { isBorrowing: true });
  expect(await table.createEstimate()(inGlance)).toMatchObject({ bytes: snapshot.length, baseBytes: 0 });
});
