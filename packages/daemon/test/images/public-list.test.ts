import { randomUUID } from 'node:crypto';
import { imageRef, publicDomain, signImageRecord } from '@quarry/content';
import type { ImageRecord, ManifestId, OriginImage } from '@quarry/content';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test, vi } from 'vitest';
import { MAX_REPORT_BYTES } from '../../src/cluster/peer-call-messages.ts';
import { createWarnings } from '../../src/common/warnings.ts';
import { createPublicList } from '../../src/images/public-list.ts';
import { createSigner } from '../support/signer.ts';

/** A seeder whose Glance has public images with these names. Returns the places of the images that a name finds. */
async function startSeeder(images: readonly { readonly name: string; readonly isRead: boolean }[]) {
  const signer = createSigner();
  const offered: OriginImage[] = [];
  const records: ImageRecord[] = [];
  for (const { name, isRead } of images) {
    const image = { ref: imageRef(randomUUID()), imageBytes: 1, hash: undefined };
    offered.push({ ...image, name, format: undefined, version: '1' });
    const fields = { ...image, domain: publicDomain, manifest: '0'.repeat(64) as ManifestId, publishedAtMs: 0 };
    if (isRead) records.push(await signImageRecord(fields, signer));
  }
  const listPublic = vi.fn(() => ReadableStream.from(offered));
  const provide = vi.fn();
  const warnings = createWarnings({ logger: silentLogger });
  const findPublic = createPublicList({
    self: { peer: 'seeder', role: 'seeder' },
    signer,
    catalog: { findRecords: async (ref) => records.filter((record) => record.ref === ref) },
    glance: { listPublic },
    seededImages: { references: new Set(), isComplete: true },
    versionOf: async ({ manifest }) => manifest,
    swarm: { members: () => [], requestReport: async () => undefined },
    memberReports: { provide },
    warnings,
    trustsPeer: () => false,
    clock: createVirtualClock(),
    logger: silentLogger,
  });
  const refs: readonly string[] = offered.map(({ ref }) => ref);
  const find = async (name = '') =>
    (await findPublic(name, new AbortController())).map(({ record }) => refs.indexOf(record.ref));
  return { find, refs, listPublic, warnings, report: provide.mock.calls[0]?.[1] };
}

test('a public image does not take the name of another one that the seeder has not read', async () => {
  const { find, refs } = await startSeeder([
    { name: 'debian', isRead: false },
    { name: 'ｄebian', isRead: true },
    { name: 'rocky', isRead: true },
  ]);
  expect([await find('debian'), await find(refs[1]), await find('rocky')]).toEqual([[], [1], [2]]);
});

test('the longest name is found, and a longer one costs no time', async () => {
  const name = 'ệ'.repeat(255);
  const { find } = await startSeeder([{ name, isRead: true }]);
  expect(await find(name.normalize('NFD'))).toEqual([0]);
  expect(await find(`a${'\u0301'.repeat(200_000)}${'\u0316'.repeat(200_000)}`)).toEqual([]);
});

test('each image has its name, also if the list needs several answers', async () => {
  const images = Array.from({ length: 1100 }, (_, i) => ({ name: `${i}`.padEnd(255, '検'), isRead: true }));
  const { find, report } = await startSeeder(images);
  for (const [i, { name }] of images.entries()) expect(await find(name)).toEqual([i]);
  const firstPage = await report({}, new AbortController());
  expect(firstPage.next).toBeDefined();
  expect(Buffer.byteLength(JSON.stringify(firstPage))).toBeLessThan(MAX_REPORT_BYTES);
});

test('a seeder warns if it cannot list the public images', async () => {
  const { find, listPublic, warnings } = await startSeeder([]);
  listPublic.mockReturnValue(new ReadableStream({ start: (stream) => stream.error(new Error('too slow')) }));
  await expect(find('debian')).rejects.toMatchObject({ canRetry: true });
  expect(warnings.all).toEqual([expect.stringContaining('too slow')]);
});
