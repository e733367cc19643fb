// A recent snapshot that no host holds is replicated from the Glance store if there is capacity for it. Otherwise the
// seeder reports why it is not ready.
import { dedupScope } from '@quarry/content';
import type { ImageKey, ImageRef, PeerId } from '@quarry/content';
import type { FoundManifest, SignAnswer, SignRequest } from '@quarry/download';
import { createLifecycle } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test } from 'vitest';
import { createServedProjects, onlyGroupOf } from '../src/shelved/served-projects.ts';
import { ShelvedReplicas } from '../src/shelved/shelved-replicas.ts';
import type { GlanceSnapshot } from '../src/shelved/snapshots.ts';
import { createWorld, DAY_MS, imageOf, listedOf, PACK_BYTES, trust, wanted, WITHOUT_STORE } from './pin-world.ts';
import type { Host } from './pin-world.ts';

const MINUTE_MS = 60_000;
const NOT_SERVED = 'no approved host has recently shelved or unshelved an instance of the project';
const images = await Promise.all([4, 5, 6, 7, 8, 9].map((pack) => imageOf(`vm${pack}`, [pack])));
const [web, mail] = images as [FoundManifest, FoundManifest];

/**
 * Starts a cluster in which Glance has one snapshot of each age, none of which a seeder has read. `capacities` are in
 * packs. The operator has declared the cloud a single group, unless `singleGroup` is false.
 */
async function start(capacities: readonly number[], agesInDays: readonly number[], { singleGroup = true } = {}) {
  const world = createWorld();
  const { clock, groups } = world;
  const seeder = await world.add('seeder');
  const nodes = await Promise.all(capacities.map((_, n) => world.add(`n${n + 1}`)));
  for (const [n, node] of nodes.entries()) {
    node.state.maxPinnedBytes = (capacities[n] ?? 0) * PACK_BYTES;
    groups.set(node.peer, 'default');
  }
  const glance = new Map<ImageRef, GlanceSnapshot>();
  for (const [n, days] of agesInDays.entries()) {
    const unread = { stage: 'skipped', seeded: undefined, createdAtMs: clock.wallMs() - days * DAY_MS } as const;
    const listed = listedOf(images[n] as FoundManifest);
    glance.set(listed.ref, { ...listed, ...unread });
  }
  const settings = { replicas: 2, singleGroup, refusal: undefined as Partial<SignAnswer> | undefined };
  const requests: ImageRef[] = [];
  const reads: ImageRef[] = [];
  let ticks = 0;
  const adoptions: ImageRef[] = [];
  const askSeeder = async (_: PeerId, { key: { ref } }: SignRequest): Promise<SignAnswer> => {
    const answer = { reason: '', workedBytes: 0 };
    const listed = glance.get(ref) as GlanceSnapshot;
    requests.push(ref);
    if (settings.refusal) return { ...answer, state: 'refused', ...settings.refusal };
    if (listed.seeded) return { ...answer, state: 'signed' };
    reads.push(ref);
    await seeder.download(images.find(({ record }) => record.ref === ref) as FoundManifest);
    glance.set(ref, { ...listed, stage: 'seeded', seeded: { atMs: clock.wallMs() } });
    return { ...answer, state: 'working' };
  };
  const swarm = { seedersFor: () => [seeder.peer], askSeeder };
  const replicas = new ShelvedReplicas({
    ...seeder,
    ...WITHOUT_STORE,
    trust,
    served: createServedProjects({
      hostList: seeder.hostList,
      singleGroup: () => (settings.singleGroup ? onlyGroupOf(seeder.hostList.allGroups()) : undefined),
      recentMs: WITHOUT_STORE.recentMs,
      onChange() {},
    }),
    hosts: world.replicaHosts,
    listedHosts: () => nodes.map(({ peer }) => peer),
    snapshots: () => [...glance.values()],
    describe: (image) => glance.get(image),
    swarm,
    noteShelvedOn: (ref, shelvedOn) => void glance.set(ref, { ...(glance.get(ref) as GlanceSnapshot), shelvedOn }),
    adopt: ({ ref }) => void adoptions.push(ref),
    // A real clock advances during a round.
    clock: { ...clock, wallMs: () => clock.wallMs() + (ticks += 0.001) },
    isDeciding: () => true,
    reportOffer() {},
    wantedReplicas: () => settings.replicas,
  });
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  void replicas.run(lifecycle);
  const hostsOf = (ref: ImageRef): string[] =>
    nodes.flatMap((node) => (world.members.has(node.peer) && node.pins().imagesOf('shelve').has(ref) ? node.peer : []));
  /** Shelves `mail`, which belongs to the same project as the other snapshots, on a host with Quarry. */
  const shelveOn = async (index: number): Promise<void> => {
    const node = nodes[index] as (typeof nodes)[number];
    glance.set(mail.record.ref, { ...listedOf(mail), createdAtMs: clock.wallMs() });
    await Promise.all([node.download(mail), seeder.download(mail)]);
    await world.run(replicas.pinOffered(node.peer, mail.record as ImageKey, lifecycle));
  };
  return {
    ...world,
    shelveOn,
    seeder,
    swarm,
    adoptions,
    nodes,
    glance,
    settings,
    requests,
    reads,
    replicas,
    hostsOf,
    stop: () => lifecycle.close(),
  };
}

test('reads the newest snapshots that fit from the store, and the rest once the missing capacity is added', async () => {
  // Use at most two hosts, because randomized placement would exclude a third.
  const capacities = fc.array(fc.integer({ min: 1, max: 3 }), { minLength: 1, maxLength: 2 });
  const ages = fc.uniqueArray(fc.constantFrom(2, 3, 9, 20, 29, 31, 200), { minLength: 1, maxLength: 6 });
  const property = fc.property(capacities, ages, async (sizes, days) => {
    const { clock, nodes, glance, reads, replicas, hostsOf, stop } = await start(sizes, days);
    const recent = [...glance.values()]
      .filter((_, n) => (days[n] ?? 0) < 30)
      .sort((a, b) => (b.createdAtMs ?? 0) - (a.createdAtMs ?? 0))
      .map(({ ref }) => ref);
    const capacity = sizes.reduce((sum, size) => sum + size, 0);
    await clock.advance(3 * MINUTE_MS);
    expect(reads).toEqual(recent.slice(0, capacity));
    expect(reads.filter((ref) => hostsOf(ref).length === 0)).toEqual([]);

    const reasons = recent.slice(capacity).map((ref) => replicas.explain(ref));
    expect(reasons.filter(({ reason }) => reason !== 'no-capacity')).toEqual([]);
    const missingBytes = reasons.reduce((sum, { missingCacheBytes = 0 }) => sum + missingCacheBytes, 0);
    for (const { state } of nodes.slice(0, 1)) state.maxPinnedBytes += WITHOUT_STORE.pinnedFraction * missingBytes;
    await clock.advance(3 * MINUTE_MS);
    expect(reads).toEqual(recent);
    expect(recent.filter((ref) => hostsOf(ref).length === 0)).toEqual([]);
    await stop();
  });
  await fc.assert(property, { numRuns: 15 });
});

test('does not let snapshots created in the same second evict each other', async () => {
  const { clock, glance, requests, hostsOf } = await start([2], [2, 2, 2, 2, 2, 2]);
  await clock.advance(3 * MINUTE_MS);
  const [before, asked] = [Array.from(glance.keys(), hostsOf), requests.length];
  expect(before.flat()).toHaveLength(2);
  await clock.advance(30 * MINUTE_MS);
  expect([Array.from(glance.keys(), hostsOf), requests.length]).toEqual([before, asked]);
  expect(new Set(requests).size).toBe(2);
});

test('replicates from the Glance store only to approved hosts', async () => {
  const { clock, groups, hostsOf } = await start([9, 9, 9], [1]);
  groups.set('n2', undefined);
  await clock.advance(MINUTE_MS);
  expect(hostsOf(web.record.ref)).toEqual(['n1', 'n3']);
});

test('removes replicas created from the Glance store when a second group appears, because their group is unknown', async () => {
  const { clock, groups, nodes, replicas, hostsOf } = await start([9, 9], [1]);
  await clock.advance(MINUTE_MS);
  expect(hostsOf(web.record.ref)).toHaveLength(2);
  groups.set('n2', 'bank');
  await clock.advance(2 * MINUTE_MS);
  expect(nodes.map((node) => node.content())).toEqual([{}, {}]);
  expect(replicas.explain(web.record.ref)).toEqual({ reason: 'no-group', detail: NOT_SERVED });
});

describe('a snapshot of unknown origin, by default', () => {
  const { ref } = web.record;
  const BY_DEFAULT = { singleGroup: false };

  test("is neither read nor replicated until a host has served its project, and then only in that host's group", async () => {
    const { clock, groups, glance, requests, replicas, hostsOf, shelveOn } = await start([9, 9, 9], [1], BY_DEFAULT);
    await clock.advance(15 * MINUTE_MS);
    expect([requests, replicas.explain(ref)]).toEqual([[], { reason: 'no-group', detail: NOT_SERVED }]);
    groups.set('n2', 'bank').set('n3', 'bank');
    await shelveOn(1);
    glance.delete(mail.record.ref); // unshelved at once
    await clock.advance(15 * MINUTE_MS);
    expect(hostsOf(ref)).toEqual(['n2', 'n3']);
  });

  test.for<[string, Partial<GlanceSnapshot>, string[]]>([
    ['a snapshot of its project', {}, ['n1', 'n2']],
    ["another project's snapshot", { dedupScope: dedupScope('project:b') }, []],
    ['an image that other projects can boot', { name: 'golden' }, []],
  ])('after a host has downloaded %s', async ([, fields, expected]) => {
    const { clock, glance, replicas, hostsOf } = await start([9, 9], [1], BY_DEFAULT);
    glance.set(mail.record.ref, { ...listedOf(mail), ...fields });
    replicas.noteDownload('n1' as PeerId, mail.record.ref);
    glance.delete(mail.record.ref);
    await clock.advance(MINUTE_MS);
    expect(hostsOf(ref)).toEqual(expected);
  });

  test('is not replicated on the strength of an unapproved host, or of a shelve more than a month earlier', async () => {
    const { clock, groups, glance, requests, hostsOf, shelveOn } = await start([9, 9, 9], [1], BY_DEFAULT);
    groups.set('n1', undefined);
    await shelveOn(0);
    await clock.advance(15 * MINUTE_MS);
    glance.set(ref, { ...(glance.get(ref) as GlanceSnapshot), createdAtMs: clock.wallMs() + 31 * DAY_MS });
    groups.set('n1', 'default');
    await clock.advance(15 * MINUTE_MS);
    expect([requests, hostsOf(ref), hostsOf(mail.record.ref).length]).toEqual([[], [], 2]);
  });

  test('is left to the operator if several groups have served its project', async () => {
    const { clock, groups, replicas, hostsOf, shelveOn } = await start([9, 9], [1], BY_DEFAULT);
    groups.set('n2', 'bank');
    replicas.noteDownload('n2' as PeerId, ref);
    await shelveOn(0);
    await clock.advance(MINUTE_MS);
    const detail = 'several host groups have served the project';
    expect([hostsOf(ref), replicas.explain(ref)]).toEqual([[], { reason: 'no-group', detail }]);
  });

  test.for([false, true])(
    'keeps existing replicas only if their group has served its project: %s',
    async (isServed) => {
      const { clock, run, seeder, nodes, glance, hostsOf } = await start([9, 9, 9], [1], BY_DEFAULT);
      const [first, second, late] = nodes as [Host, Host, Host];
      for (const image of [web, mail]) await seeder.download(image);
      for (const image of [web, mail])
        glance.set(image.record.ref, { ...listedOf(image), createdAtMs: clock.wallMs() });
      const pin = (host: Host, image: FoundManifest, shelvedBy: string) => {
        const add = [{ ...wanted('shelve', image, Infinity), shelvedOn: { host: shelvedBy, group: 'default' } }];
        return run(seeder.requestPins(host.peer, { add, waitMs: 100 }, {}), 1);
      };
      for (const host of [first, second]) await pin(host, web, '');
      // The only evidence is on a host that returns long after the seeder has started.
      if (isServed) await pin(late, mail, late.peer);
      await late.stop();
      await clock.advance(5 * MINUTE_MS);
      await late.start();
      await clock.advance(2 * MINUTE_MS);
      expect([hostsOf(ref), first.has(web)]).toEqual(isServed ? [['n1', 'n2'], true] : [[], false]);
    },
  );
});

test.for([
  { group: 'bank', hosts: ['n3'] },
  { group: undefined, hosts: [] },
])(
  "keeps a snapshot within its shelving host's group after that host goes offline: $group",
  async ({ group, hosts }) => {
    const { clock, run, groups, seeder, nodes, glance, replicas, hostsOf } = await start([9, 9, 9], [1]);
    const [first] = nodes as [Cloud['nodes'][number]];
    groups.set('n1', group).set('n3', group);
    glance.set(web.record.ref, { ...listedOf(web), seeded: { atMs: clock.wallMs() } });
    await Promise.all([first.download(web), seeder.download(web)]);
    await run(replicas.pinOffered(first.peer, web.record as ImageKey, new AbortController()));
    await first.stop();
    await clock.advance(30 * MINUTE_MS);
    expect(hostsOf(web.record.ref)).toEqual(hosts);
  },
);

test('corrects the size estimates of other snapshots after reading one that shares nothing with its base image', async () => {
  const { clock, seeder, glance, reads } = await start([1.5], [2, 3, 4, 5]);
  const linux = await imageOf('linux', [0]);
  await seeder.download(linux);
  for (const [ref, listed] of glance) glance.set(ref, { ...listed, baseImage: linux.record.ref });
  await clock.advance(5 * MINUTE_MS);
  expect(reads).toHaveLength(1);
});

test.for([
  ['raw', 1],
  ['qcow2', 0],
] as const)(
  'estimates the size of a %s snapshot whose file is 4x the host capacity, and reads it %i times',
  async ([format, count]) => {
    const { clock, seeder, glance, reads } = await start([2], [2]);
    const linux = await imageOf('linux', [0]);
    await seeder.download(linux);
    for (const [ref, listed] of glance)
      glance.set(ref, { ...listed, format, baseImage: linux.record.ref, imageBytes: 8 * PACK_BYTES });
    await clock.advance(MINUTE_MS);
    expect(reads).toHaveLength(count);
  },
);

test('reports already-read instead of no-capacity for a snapshot that was read once and evicted from all caches', async () => {
  const { clock, seeder, nodes, glance, replicas, hostsOf } = await start([1], [2]);
  const { ref, imageBytes } = web.record;
  const setCapacity = async (packs: number): Promise<void> => {
    for (const { state } of nodes) state.maxPinnedBytes = packs * PACK_BYTES;
    await clock.advance(1.5 * MINUTE_MS);
  };
  await setCapacity(1);
  glance.set(ref, { ...(glance.get(ref) as GlanceSnapshot), backgroundBytes: imageBytes });
  await setCapacity(0.5);
  expect(replicas.explain(ref).reason).toBe('no-capacity');
  await setCapacity(1);
  expect(hostsOf(ref)).toEqual(['n1']);
  await seeder.cache.evict(0);
  await setCapacity(0.5);
  expect(replicas.explain(ref).reason).toBe('already-read');
});

test('reports seeder-refused instead of no-capacity for a snapshot that the seeder is not allowed to read', async () => {
  const { clock, glance, replicas } = await start([0.5], [2]);
  const { ref } = web.record;
  await clock.advance(MINUTE_MS);
  expect(replicas.explain(ref).reason).toBe('no-capacity');
  const reason = 'it is deactivated in Glance';
  glance.set(ref, { ...(glance.get(ref) as GlanceSnapshot), isTaken: false, reason });
  await clock.advance(MINUTE_MS);
  expect(replicas.explain(ref)).toEqual({ reason: 'seeder-refused', detail: reason });
});

test('adopts the signature of a snapshot that hosts pinned while the seeder was down', async () => {
  const { clock, seeder, nodes, settings, adoptions } = await start([9], [1]);
  settings.replicas = 1;
  await seeder.request(nodes[0] as Cloud['nodes'][number], { add: [wanted('shelve', web, Infinity)] });
  await clock.advance(5 * MINUTE_MS);
  expect(adoptions).toEqual([web.record.ref]);
});

type Cloud = Awaited<ReturnType<typeof start>>;

test.for<[string, (cloud: Cloud) => unknown, string?]>([
  ['no-group', ({ groups }) => groups.set('n2', 'bank'), NOT_SERVED],
  ['no-host', ({ groups }) => groups.set('n1', undefined).set('n2', undefined), '2 hosts are awaiting approval'],
  ['no-group', ({ settings }) => (settings.singleGroup = false), NOT_SERVED],
  ['replication-off', ({ settings }) => (settings.replicas = 1)],
  ['hosts-offline', ({ nodes }) => nodes[1]?.stop()],
  ['replicating', ({ glance }) => glance.set(web.record.ref, { ...listedOf(web), stage: 'queued' })],
])('does not read from the Glance store while the unready reason is %s', async ([reason, cause, detail]) => {
  const cloud = await start([9, 9], [1]);
  await cause(cloud);
  await cloud.clock.advance(9 * MINUTE_MS);
  expect(cloud.requests).toEqual([]);
  expect(cloud.replicas.explain(web.record.ref)).toEqual({ reason, detail });
});

test('reports that hosts are awaiting approval even before all hosts have connected', async () => {
  const { clock, groups, nodes, replicas } = await start([9, 9], [1]);
  groups.set('n1', undefined).set('n2', undefined);
  await nodes[1]?.stop();
  await clock.advance(MINUTE_MS);
  expect(replicas.explain(web.record.ref)).toEqual({ reason: 'no-host', detail: '1 host is awaiting approval' });
});

test("reports a seeder's refusal as the unready reason for as long as it lasts, and retries rarely", async () => {
  const { clock, settings, requests, replicas, hostsOf } = await start([9, 9], [1]);
  settings.refusal = { reason: 'rule "small" skips it' };
  await clock.advance(MINUTE_MS);
  for (let step = 0; step < 300; step += 1) {
    expect(replicas.explain(web.record.ref)).toEqual({ reason: 'seeder-refused', detail: 'rule "small" skips it' });
    await clock.advance(5000);
  }
  expect(requests).toHaveLength(3);
  settings.refusal = undefined;
  await clock.advance(11 * MINUTE_MS);
  expect(hostsOf(web.record.ref)).toHaveLength(2);
});

test('replicates a previously read snapshot from the seeder that still has it, without allowing another store read', async () => {
  const { clock, swarm, hostsOf } = await start([9], [1]);
  const { askSeeder } = swarm;
  const flags: unknown[] = [];
  swarm.seedersFor = () => ['restarted', 'seeder'] as PeerId[];
  swarm.askSeeder = async (peer, request) => {
    if (peer === 'restarted') return { state: 'refused', reason: '', obstacle: 'already-read', workedBytes: 0 };
    flags.push(request.wasReadInBackground);
    return await askSeeder(peer, request);
  };
  await clock.advance(MINUTE_MS);
  expect([hostsOf(web.record.ref), new Set(flags)]).toEqual([['n1'], new Set([true])]);
});

test('resumes a replica that failed for lack of a source once the seeder has the snapshot again', async () => {
  const { clock, nodes, replicas } = await start([9], [1]);
  const [node] = nodes as [Cloud['nodes'][number]];
  node.state.isSourceLost = true;
  await clock.advance(MINUTE_MS);
  expect(replicas.explain(web.record.ref)).toMatchObject({ reason: 'replication-failed' });
  await clock.advance(15 * MINUTE_MS);
  node.state.isSourceLost = false;
  await clock.advance(60 * MINUTE_MS);
  expect(node.has(web)).toBe(true);
});
