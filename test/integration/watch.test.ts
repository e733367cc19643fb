// Uses a real Glance's access log to check which images a polling seeder reads and which it skips.
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createCluster, type Cluster, type Member } from '@quarry/rig';
import { readAccessLog, startGlance, type Glance } from '@quarry/rig/openstack';
import { systemClock } from '@quarry/runtime';
import type { WatchSummary } from '@quarry/seeder';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { listImages } from '../../packages/daemon/src/control/control-api.ts';
import { listNow, showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { makeBytes } from '../openstack/scenarios/make-bytes.ts';

const IMAGES = 40;
const SNAPSHOTS = 4;
const BYTES = 64 * 1024;
const OWNER = 'alpha';
const WITHIN_MS = 120_000;

describeWithGlance('a seeder that polls a real Glance', () => {
  let dir: string;
  let cluster: Cluster;
  let glance: Glance;
  const images: string[] = [];

  const url = (path: string): string => `${glance.url}/v2/images${path}`;
  const send = async (
    method: string,
    path: string,
    type: string,
    body: string | Uint8Array<ArrayBuffer>,
  ): Promise<Response> => {
    const response = await fetch(url(path), { method, headers: { 'content-type': type }, body });
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
    return response;
  };
  const upload = (id: string, name: string): Promise<Response> =>
    send('PUT', `/${id}/file`, 'application/octet-stream', Uint8Array.from(makeBytes(name, BYTES)));
  /** Creates a queued image, which has no data yet. */
  const declare = async (name: string, more: object): Promise<string> => {
    const record = { name, disk_format: 'raw', container_format: 'bare', ...more };
    const response = await send('POST', '', 'application/json', JSON.stringify(record));
    return ((await response.json()) as { readonly id: string }).id;
  };
  const create = async (name: string, more: object): Promise<string> => {
    const id = await declare(name, more);
    await upload(id, name);
    return id;
  };
  // With a longer polling interval, the seeder would query Glance for each snapshot whose lease it renews.
  const startSeeder = (every = '10m'): Promise<Member> =>
    cluster.startSeeder([], ['--origin', 'glance', '--origin-url', glance.url, '--watch', every]);
  const until = async (seeder: Member, predicate: (summary: WatchSummary) => boolean): Promise<WatchSummary> => {
    const deadline = AbortSignal.timeout(WITHIN_MS);
    for (;;) {
      const summary = await seeder.client.call(showWatch, { limit: 0 }, { signal: deadline });
      if (predicate(summary)) return summary;
      await systemClock.sleep(100, { signal: deadline });
    }
  };
  const isDone = ({ lastPass, counts, reads }: WatchSummary): boolean =>
    lastPass !== undefined && counts.queued === 0 && reads.length === 0;
  /**
   * Summarizes the read requests in Glance's access log after the first `from` lines. All write requests come from the
   * test itself.
   */
  const requested = async (
    from: number,
  ): Promise<{
    readonly lists: number;
    readonly changes: number;
    readonly data: string[];
    readonly others: string[];
  }> => {
    const requests = (await readAccessLog(glance))
      .slice(from)
      .filter(({ method, path }) => ['GET', 'HEAD'].includes(method) && !path.startsWith('/healthcheck'))
      // The seeder's periodic health check asks for the API versions, at times that depend on the machine.
      .filter(({ path }) => path !== '/');
    // An incremental poll also lists the public and the community images.
    const isOfChanges = (path: string): boolean => /\?updated_at=|[?&]visibility=(public|community)/.test(path);
    const isList = (path: string): boolean => path.includes('sort_key=') && !isOfChanges(path);
    const data = requests.flatMap(({ path }) => /^\/v2\/images\/([^/]+)\/file$/.exec(path)?.[1] ?? []);
    return {
      lists: requests.filter(({ path }) => isList(path)).length,
      changes: requests.filter(({ path }) => isOfChanges(path)).length,
      data,
      others: requests
        .map(({ path }) => path)
        .filter((path) => !path.startsWith('/v2/images?') && !path.endsWith('/file')),
    };
  };
  const logLength = async (): Promise<number> => (await readAccessLog(glance)).length;
  const patch = async (id: string, changes: readonly object[]): Promise<unknown> =>
    await send('PATCH', `/${id}`, 'application/openstack-images-v2.1-json-patch', JSON.stringify(changes));

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'quarry-watch-'));
    // By default only administrators can create public images, and without Keystone there are no administrators.
    const policy = join(dir, 'policy.yaml');
    await writeFile(policy, '"publicize_image": ""\n"communitize_image": ""\n');
    const extraConfig = `[oslo_policy]\npolicy_file = ${policy}\n`;
    [glance, cluster] = await Promise.all([startGlance({ dir: join(dir, 'glance'), extraConfig }), createCluster()]);
    for (let i = 0; i < IMAGES - SNAPSHOTS; i += 1) images.push(await create(`base-${i}`, { visibility: 'public' }));
  });
  afterAll(async () => {
    await Promise.all([cluster.stop(), glance.stop()]);
    await rm(dir, { recursive: true, force: true });
  });

  test('resumes after being killed, then reads only changed images and drops deleted ones', async () => {
    const unfinished = await declare('late', { visibility: 'public' });
    const unwanted = await create('nobody-wants-it', { visibility: 'private', owner: OWNER });
    const begin = await logLength();
    const first = await startSeeder();
    await until(first, ({ counts }) => counts.seeded >= IMAGES / 5);
    await first.kill();
    // Create the snapshots after the kill. A seeder reads a snapshot in the background only once, so a kill between the
    // last byte and the signature would leave the snapshot unsigned.
    for (let i = 0; i < SNAPSHOTS; i += 1)
      images.push(await create(`snapshot-${i}`, { visibility: 'private', owner: OWNER, image_type: 'snapshot' }));
    const seeder = await startSeeder();
    const all = await until(seeder, isDone);
    expect(all.counts).toEqual({ queued: 0, seeded: IMAGES, skipped: 2 });
    const { data, others } = await requested(begin);
    expect(others).toEqual([]);
    expect(new Set(data)).toEqual(new Set(images));
    // The read that the kill interrupted is repeated.
    expect(data.length).toBeLessThanOrEqual(IMAGES + 1);

    // Make three changes: move an image to another dedup scope, upload data for the queued image, and make the skipped
    // image match a watch rule.
    const [another, ...rest] = images.slice(1);
    const gone = rest.slice(0, 2);
    if (!another || gone.length !== 2) throw new Error('too few images');
    await patch(another, [
      { op: 'replace', path: '/owner', value: OWNER },
      { op: 'replace', path: '/visibility', value: 'private' },
      { op: 'add', path: '/image_type', value: 'snapshot' },
    ]);
    await upload(unfinished, 'late');
    await patch(unwanted, [{ op: 'add', path: '/image_type', value: 'snapshot' }]);
    for (const id of gone) await glance.delete(id);

    const changed = await logLength();
    await seeder.client.call(listNow);
    const summary = await until(seeder, isDone);
    expect(summary.lastPass).toMatchObject({ listed: IMAGES, dropped: 2 });
    expect(summary.lastPass).not.toHaveProperty('error');
    expect(summary.counts).toEqual({ queued: 0, seeded: IMAGES, skipped: 0 });
    const second = await requested(changed);
    expect(second.data.toSorted()).toEqual([another, unfinished, unwanted].toSorted());
    // The seeder checks whether the images missing from the list were deleted, and confirms each 404 with a second
    // request. It also confirms the withdrawn image's visibility before and after reading it again.
    const checked = [...gone, another];
    expect(second.others.toSorted()).toEqual([...checked, ...checked].map((id) => `/v2/images/${id}`).toSorted());
    expect(second.lists).toBe(2); // hidden images need a separate list request
    const held = new Map((await seeder.client.call(listImages)).map((image) => [image.image, image.dedupScope]));
    expect(held.size).toBe(IMAGES);
    for (const id of gone) expect(held.has(id)).toBe(false);
    expect(held.get(another)).toBe(`project:${OWNER}`);

    const still = await logLength();
    await seeder.client.call(listNow);
    await until(seeder, isDone);
    expect(await requested(still)).toEqual({ lists: 2, changes: 0, data: [], others: [] });

    // Periodic polls list only the changed images, until the next full listing is due.
    await seeder.kill();
    const restarted = await logLength();
    const often = await startSeeder('500ms');
    await until(often, isDone);
    const fresh = await create('fresh', { visibility: 'public' });
    const last = await until(often, ({ counts }) => counts.seeded === IMAGES + 1);
    expect(last.lastPass?.isWhole).toBe(false);
    const since = await requested(restarted);
    expect(since).toMatchObject({ lists: 2, data: [fresh], others: [] });
    expect(since.changes).toBeGreaterThan(0);
  });
});
