// Two seeders have only enough cache capacity for the base image. Snapshots that hosts offer must still never be read
// from the Glance store.
import { join } from 'node:path';
import {
  createCluster,
  hasSigned,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type GatewayNode,
  type Seeder,
} from '@quarry/rig';
import { createGlanceClient, readAccessLog, readsOfImageData, startGlance } from '@quarry/rig/openstack';
import { expect, onTestFinished, test } from 'vitest';
import { showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { diskImage } from '../../packages/image/test/support/any-image.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';

const BASE = diskImage(48, 0);
/**
 * The base image, a community image, may fill up to three quarters of a cache. The remaining space is too small for a
 * snapshot's changed blocks.
 */
const CACHE_BYTES = Math.round(1.4 * BASE.length);
const SNAPSHOTS = [1, 2, 3, 4, 5, 6].map((seed) => Buffer.concat([BASE, diskImage(24, seed)]));

async function expectOn(node: GatewayNode, id: string, bytes: Buffer | undefined): Promise<void> {
  const response = await fetch(`${node.url}/v2/images/${id}/file`);
  expect(bytes?.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
}

/** Returns the total image bytes that a seeder has read from Glance or sent to other hosts. */
async function storeBytesOf(seeder: Seeder): Promise<number> {
  const { client } = seeder.member();
  const sent = /^quarry_sent_uncompressed_bytes_total (\d+)$/m.exec(await client.call(showMetrics))?.[1];
  return (await client.call(showWatch, { stage: undefined, limit: 0 })).readBytes + Number(sent ?? 0);
}

describeWithGlance('two seeders with full caches', () => {
  test('signs each offer once without retaining its chunks, and serves images that the other seeder signed', async () => {
    const cluster = await createCluster({ daemons: 'in-process' });
    onTestFinished(() => cluster.stop());
    const glance = await startGlance({ dir: join(cluster.root, 'glance') });
    onTestFinished(() => glance.stop());
    const fields = { name: 'base', diskFormat: 'raw', more: { visibility: 'community' }, bytes: BASE } as const;
    const base = (await createGlanceClient(glance.url).createImage(fields)).id;
    const flags = ['--watch', '1m', '--cache-size', `${CACHE_BYTES}B`];
    const launch = { hasOwnProcess: true } as const; // one of them is killed
    const first = await startGlanceSeeder(cluster, glance.url, { flags, launch });
    const second = await startGlanceSeeder(cluster, glance.url, {
      name: 'b',
      flags: [...flags, ...first.joining],
      launch,
    });
    const seeders = [first, second];
    const haveRawImages = async (ids: readonly string[]): Promise<void> => {
      for (const seeder of seeders) for (const id of ids) await until(() => seeder.hasRawImage(id));
    };
    const startHost = (name: string) =>
      startGatewayNode(cluster, name, glance.url, [...first.joining, ...second.joining]);
    const shelving = await startHost('shelving');
    await haveRawImages([base]);
    await until(async () => (await shelving.client.call(showStatus)).members === 3);
    await expectOn(shelving, base, BASE);
    const before = await Promise.all(seeders.map(storeBytesOf));

    const ids: string[] = [];
    for (const bytes of SNAPSHOTS)
      ids.push((await createGlanceClient(shelving.url).createImage({ name: 'vm', diskFormat: 'raw', bytes })).id);
    await Promise.all([haveRawImages(ids), hasSigned(shelving, ids)]);
    const [ofFirst, ofSecond] = await Promise.all([first.countSigned(), second.countSigned()]);
    expect(ofFirst.offered + ofSecond.offered).toBe(ids.length);
    expect(await Promise.all(seeders.map(storeBytesOf))).toEqual(before);
    for (const seeder of seeders)
      expect((await seeder.member().client.call(showStatus)).cache.cachedBytes).toBe(BASE.length);

    await (ofFirst.offered > ofSecond.offered ? first : second).kill();
    const unshelving = await startHost('unshelving');
    await until(async () => (await unshelving.client.call(showStatus)).members === 3);
    for (const [index, id] of ids.entries()) await expectOn(unshelving, id, SNAPSHOTS[index]);
    const log = await readAccessLog(glance);
    expect(readsOfImageData(log, base)).toHaveLength(1);
    expect(ids.flatMap((id) => readsOfImageData(log, id))).toEqual([]);
  });
});
