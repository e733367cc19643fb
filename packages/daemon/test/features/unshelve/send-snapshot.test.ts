// Prepares the disks of random guests, and compares them with the disks that Nova alone makes with qemu-img.
import { execFileSync } from 'node:child_process';
import { readFileSync, renameSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { domain, guestViewRef, imageRef } from '@quarry/content';
import { createCompute, ingestImage } from '@quarry/image';
import { createSeededRandom, silentLogger, systemClock } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { describeWith } from '../../../../../test/setup/describe-with.ts';
import { noise } from '../../../../image/test/support/any-image.ts';
import { createFetchNode } from '../../../../image/test/support/fetch-node.ts';
import { streamOf } from '../../../../image/test/support/streams.ts';
import { createTestNode, ingestBytes } from '../../../../image/test/support/test-node.ts';
import { createBaseDigests } from '../../../src/features/unshelve/base-digests.ts';
import type { BaseDigests } from '../../../src/features/unshelve/base-digests.ts';
import { openPlacer } from '../../../src/features/unshelve/placer/open-placer.ts';
import type { PlacerProcess } from '../../../src/features/unshelve/placer/open-placer.ts';
import { sendSnapshot } from '../../../src/features/unshelve/send-snapshot.ts';
import { presentBytes } from '../../../src/images/list-images.ts';
import { createNovaHost, original as originalId, placementOf, snapshot } from './nova-host.ts';
import type { NovaHost } from './nova-host.ts';

const CLUSTER = 65536;
const MIB = 2 ** 20;
const { signal } = new AbortController();
const compute = createCompute({ maxThreads: 0 });

/** The original image: data and zeros, cluster by cluster. */
function originalOf(bytes: number, seed: number): Buffer {
  const random = createSeededRandom(seed);
  const image = noise(bytes, seed);
  for (let at = 0; at < bytes; at += CLUSTER) if (random.next() < 0.3) image.fill(0, at, Math.min(bytes, at + CLUSTER));
  return image;
}

/** The same disk after the guest has written, discarded and left alone some clusters. */
function usedDisk(original: Buffer, bytes: number, seed: number): Buffer {
  const random = createSeededRandom(seed + 1000);
  const disk = Buffer.concat([original, Buffer.alloc(bytes - original.length)]);
  for (let at = 0; at < bytes; at += CLUSTER) {
    const kind = random.next();
    const end = Math.min(bytes, at + CLUSTER);
    if (kind < 0.1) noise(end - at, seed + at).copy(disk, at);
    else if (kind < 0.2) disk.fill(0, at, end);
    else if (kind < 0.3) disk[end - 1] = 1;
  }
  return disk;
}

describeWith(['qemu-utils'], 'a prepared disk', () => {
  let host: NovaHost;
  let placer: PlacerProcess;
  let baseDigests: BaseDigests;
  const pathOf = (name: string): string => join(host.nova.instancesPath, name);
  const qemuImg = (...args: string[]): string =>
    execFileSync('qemu-img', args, { cwd: host.nova.instancesPath, encoding: 'utf8' });

  beforeEach(async () => {
    host = await createNovaHost();
    placer = openPlacer(host.nova, { clock: systemClock, logger: silentLogger });
    baseDigests = createBaseDigests({ compute, logger: silentLogger }, { directory: pathOf('digests') });
    await host.spawn();
  });
  afterEach(async () => {
    await placer.close();
    await host.remove();
  });

  const onBuilt = (): void => void host.download();

  function shelve(disk: Buffer, ...convertOptions: string[]): Buffer {
    writeFileSync(pathOf('used.raw'), disk);
    qemuImg('convert', '-f', 'raw', '-O', 'qcow2', ...convertOptions, 'used.raw', 'snapshot.qcow2');
    return readFileSync(pathOf('snapshot.qcow2'));
  }

  /** Prepares the disk on a host that has only the original image. A peer offers `published` as `file`. */
  async function prepare(file: Buffer, published = file): Promise<{ readonly fetchedBytes: number }> {
    const shelving = createTestNode();
    const found = { ...(await ingestBytes(shelving, published)), mustMatch: undefined };
    const node = createFetchNode(shelving, [shelving]);
    const placement = { ...placementOf(file), original: originalId };
    const plan = { found, placement, originalPath: host.base(originalId) };
    await placer.look(placement);
    const { local, peer } = await sendSnapshot({ ...node, baseDigests, placer }, plan, { signal, onBuilt });
    expect([peer, local + peer]).toEqual([node.store.usage().presentBytes, file.length]);
    return { fetchedBytes: peer };
  }

  /** Nova's steps after its download, with and without Quarry. */
  function expectAsNova(disk: Buffer, format = 'raw'): void {
    expect(readFileSync(`${host.base(snapshot)}.part`).equals(disk)).toBe(true);
    renameSync(`${host.base(snapshot)}.part`, host.base(snapshot));
    qemuImg('create', '-q', '-f', 'qcow2', '-b', host.base(snapshot), '-F', 'raw', 'of-nova');
    // Nova does not rebase the disk of a rebuilt instance.
    expect(qemuImg('compare', host.disk, 'of-nova')).toContain('Images are identical.');
    for (const path of [host.disk, 'of-nova']) qemuImg('rebase', '-b', host.base(originalId), '-F', format, path);
    expect(qemuImg('compare', host.disk, 'snapshot.qcow2')).toContain('Images are identical.');
    expect(qemuImg('check', host.disk)).toContain('No errors were found on the image.');
    expect(statSync(host.disk).size).toBeLessThanOrEqual(statSync(pathOf('of-nova')).size + CLUSTER);
  }

  test.for([
    ['of a small guest', 3 * MIB, 3 * MIB, 1],
    ['of a guest with 200 clusters', 200 * CLUSTER, 200 * CLUSTER, 2],
    ['on an image that ends within a cluster', 3 * MIB + 1536, 5 * MIB, 3],
    ['that ends within a cluster', 3 * MIB + 1536, 3 * MIB + 1536, 4],
    ['that is larger than the image', 2 * MIB, 9 * MIB, 5],
  ] as const)('%s is the disk that Nova makes, and only changes are fetched', async ([, imageBytes, bytes, seed]) => {
    const original = originalOf(imageBytes, seed);
    const disk = usedDisk(original, bytes, seed);
    writeFileSync(host.base(originalId), original);
    const { fetchedBytes } = await prepare(shelve(disk));
    expectAsNova(disk);
    expect(fetchedBytes).toBeLessThanOrEqual(statSync(pathOf('of-nova')).size + CLUSTER);
  });

  test.for(
    (['a file', 'a lazy link', 'missing'] as const).flatMap((kind) => [0, 1536].map((tail) => [kind, tail] as const)),
  )('uses the guest view if the original image is %s, with a tail of %i bytes', async ([kind, tail]) => {
    const original = originalOf(3 * MIB + tail, 10 + tail);
    const disk = usedDisk(original, 4 * MIB, 10 + tail);
    const file = shelve(disk);
    const [seeder, shelving, ref] = [createTestNode(), createTestNode(), imageRef(originalId)];
    const viewOf = { ref, imageBytes: 1, hash: placementOf(original).hash };
    const source = { ref: guestViewRef(ref), domain: domain('project:p1'), bytes: streamOf(original), viewOf };
    const view = { ...(await ingestImage(seeder, source)), mustMatch: undefined };
    const found = { ...(await ingestBytes(shelving, file)), mustMatch: undefined };
    const node = createFetchNode(seeder, [seeder, shelving]);
    if (kind === 'a file') writeFileSync(host.base(originalId), original);
    if (kind === 'a lazy link') symlinkSync('must-not-be-read', host.base(originalId));
    const placement = { ...placementOf(file), original: originalId };
    const plan = { found, placement, originalPath: kind === 'missing' ? undefined : host.base(originalId), view };
    const noLists = { ...baseDigests, find: () => Promise.reject(new Error('the file was read')) };

    const { peer } = await sendSnapshot({ ...node, baseDigests: noLists, placer }, plan, { signal, onBuilt });

    rmSync(host.base(originalId), { force: true });
    writeFileSync(host.base(originalId), original);
    expectAsNova(disk);
    expect(peer).toBe(node.store.usage().presentBytes);
    const ofView = (await presentBytes(node.store, view.manifest)) ?? 0;
    expect(peer - ofView).toBeLessThanOrEqual(statSync(pathOf('of-nova')).size + CLUSTER);
    expect(ofView === 0).toBe(kind === 'a file');
  });

  test('needs only the tables of a guest that has moved its data', async () => {
    const original = originalOf(3 * MIB, 6);
    const disk = Buffer.concat([original.subarray(MIB), original.subarray(0, MIB)]);
    writeFileSync(host.base(originalId), original);
    expect(await prepare(shelve(disk))).toEqual({ fetchedBytes: 5 * CLUSTER });
    expectAsNova(disk);
  });

  test.for(['qcow2', 'vmdk', 'vdi'])('is right if the original image in the cache is %s', async (format) => {
    const original = originalOf(3 * MIB, 7);
    const disk = usedDisk(original, 4 * MIB, 7);
    writeFileSync(pathOf('original.raw'), original);
    qemuImg('convert', '-f', 'raw', '-O', format, 'original.raw', host.base(originalId));
    await prepare(shelve(disk));
    expectAsNova(disk, format);
  });

  test('is not made of an original image that has changed since it was read, and is right the next time', async () => {
    const original = noise(3 * MIB, 8);
    writeFileSync(host.base(originalId), original);
    await baseDigests.find(host.base(originalId), { signal });
    writeFileSync(host.base(originalId), Buffer.from(original).fill(1, MIB + 5, MIB + 6));
    const file = shelve(original);
    await expect(prepare(file)).rejects.toMatchObject({ code: 'PLACER_WRONG_HASH' });
    await prepare(file);
    expectAsNova(original);
  });

  test('is not made of what a hostile host has published', async () => {
    const original = noise(3 * MIB, 9);
    writeFileSync(host.base(originalId), original);
    const forged = shelve(Buffer.from(original).fill('the attacker was here', MIB, MIB + 100));
    await expect(prepare(shelve(original), forged)).rejects.toMatchObject({ code: 'PLACER_WRONG_HASH' });
    expect(await host.files()).not.toContainEqual(expect.stringMatching(/\/disk$|[.]quarry/));
  });

  test('is not made of a compressed snapshot', async () => {
    const original = originalOf(3 * MIB, 7);
    writeFileSync(host.base(originalId), original);
    await expect(prepare(shelve(original, '-c'))).rejects.toThrow('it is compressed');
  });
});
