import { dedupScope, imageRef, rawImageRef } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import { ingestImage } from '@quarry/image';
import { hostname } from 'node:os';
import { expect, test } from 'vitest';
import { connect } from '../../image/test/support/fetch-node.ts';
import { streamOf } from '../../image/test/support/streams.ts';
import { createTestNode } from '../../image/test/support/test-node.ts';
import { planDisk, type DiskQuery } from '../src/prepare/plan-disk.ts';
import type { PreparerDeps } from '../src/prepare/preparer-deps.ts';
import { instance, snapshot, unshelving } from './support/nova-host.ts';

const DISK_BYTES = 2 * 65_536;
const image: GlanceImage = {
  ref: imageRef(snapshot),
  dedupScope: dedupScope('project:alpha'),
  name: 'web-shelved',
  baseImage: undefined,
  instance,
  imageBytes: 1,
  hash: { algorithm: 'sha512', value: 'a'.repeat(128) },
  diskFormat: 'qcow2',
  isSigned: false,
};

// The disk writer checks the flavor only for a disk with a backing file.
test("plans a disk only if its virtual size, not the snapshot's file size, fits the flavor", async () => {
  const seeder = createTestNode();
  const { ref, imageBytes, hash } = image;
  const bytes = streamOf(Buffer.alloc(DISK_BYTES, 1));
  const rawImageOf = { ref, imageBytes, hash };
  await ingestImage(seeder, { ref: rawImageRef(ref), dedupScope: image.dedupScope, bytes, rawImageOf });
  const deps = { ...connect(createTestNode(), [seeder], [seeder]), planMs: 100_000 } as unknown as PreparerDeps;
  const planFor = (flavorBytes: number) => {
    const steps = { novaStep: async () => ({ ...unshelving, flavorGiB: flavorBytes / 2 ** 30 }) };
    const { signal } = new AbortController();
    return planDisk(deps, { image, requester: {}, steps, signal } as unknown as DiskQuery, hostname());
  };
  expect(await planFor(DISK_BYTES)).toMatchObject({ instance, rawImage: { manifest: { imageBytes: DISK_BYTES } } });
  await expect(planFor(DISK_BYTES - 512)).rejects.toThrow("larger than the flavor's root disk");
});
