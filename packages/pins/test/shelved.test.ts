// Tests that each shelved snapshot is replicated to two hosts, and that the seeder knows which snapshots still depend
// on the Glance store.
import { publicScope } from '@quarry/content';
import type { ImageKey, ImageRef } from '@quarry/content';
import type { FoundManifest } from '@quarry/download';
import { createLifecycle } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test } from 'vitest';
import { sliceRanges } from '../src/host/fill-work.ts';
import type { ShelvedOn } from '../src/pin.ts';
import { pinAnswer, pinRequest } from '../src/pin-messages.ts';
import { createReadiness } from '../src/shelved/readiness.ts';
import type { ReadinessDeps, SnapshotForm } from '../src/shelved/readiness.ts';
import { ShelvedReplicas, type Offer, type ShelvedReplicasDeps } from '../src/shelved/shelved-replicas.ts';
import {
  createWorld,
  DAY_MS,
  packId,
  imageOf,
  listedOf,
  PACK_BYTES,
  trust,
  wanted,
  WITHOUT_STORE,
} from './pin-world.ts';
import type { Host, World } from './pin-world.ts';

const MINUTE_MS = 60_000;
const web = await imageOf('web', [0, 4]);
const snapshots = [web, await imageOf('mail', [0, 5, 6]), await imageOf('shop', [1, 7])];

async function start(zones: readonly string[]) {
  const world = createWorld();
  const seeder = await world.add('seeder');
  const nodes: Host[] = [];
  for (const [index, zone] of zones.entries()) nodes.push(await world.add(`n${index + 1}`, { zone }));
  const createdAtMs = new Map<ImageRef, number>();
  /** The images that are public or community images in Glance. */
  const published = new Set<ImageRef>();
  const reported: Offer[] = [];
  const settings = { replicas: 2, isDeciding: true };
  let readings = 0;
  const deps: ShelvedReplicasDeps = {
    ...seeder,
    // Advance the time slightly on every reading, as a real clock would.
    clock: { ...world.clock, now: () => world.clock.now() + (readings += 1) / 1e9 },
    trust,
    hosts: world.replicaHosts,
    describe: (image) => ({
      ...listedOf(web),
      ref: image,
      createdAtMs: createdAtMs.get(image),
      ...(published.has(image) && { dedupScope: publicScope }),
    }),
    isDeciding: () => settings.isDeciding,
    reportOffer: (offer) => void reported.push(offer),
    wantedReplicas: () => settings.replicas,
    ...WITHOUT_STORE,
    listedHosts: () => nodes.map(({ peer }) => peer),
  };
  let running = createLifecycle();
  onTestFinished(() => running.close());
  let replicas = new ShelvedReplicas(deps);
  void replicas.run(running);
  const restartSeeder = async (): Promise<void> => {
    await running.close();
    running = createLifecycle();
    replicas = new ShelvedReplicas(deps);
    void replicas.run(running);
  };
  const shelve = async (host: Host, image: FoundManifest): Promise<void> => {
    createdAtMs.set(image.record.ref, world.clock.wallMs());
    await Promise.all([host.download(image), seeder.download(image)]);
    await world.run(replicas.pinOffered(host.peer, image.record as ImageKey, running));
    await world.clock.advance(10_000);
  };
  const hostsOf = ({ record }: FoundManifest): string[] =>
    nodes.flatMap((node) =>
      world.members.has(node.peer) && node.pins().imagesOf('shelve').has(record.ref) ? node.peer : [],
    );
  /** Makes a host report a complete replica of the image, whatever the seeder requests. */
  const forgePin = ({ peer }: Host, { record }: FoundManifest, shelvedOn: ShelvedOn): void => {
    const name = { owner: 'shelve', image: record.ref, manifest: record.manifest, requester: '' } as const;
    const progress = { state: 'complete', isPartial: false, reason: '', wantedBytes: 1, presentBytes: 1 } as const;
    world.handlers.set(peer, async () =>
      pinAnswer.encode({ pins: [{ ...name, ...progress, lifeMs: Infinity, shelvedOn }] }),
    );
  };
  return {
    ...world,
    published,
    forgePin,
    seeder,
    nodes: nodes as [Host, Host, Host, Host],
    deps,
    reported,
    replicas,
    settings,
    shelve,
    restartSeeder,
    hostsOf,
  };
}

describe('shelved snapshot replication', () => {
  test('places the second replica in another zone, or in the same zone if no other zone has space', async () => {
    const { nodes, shelve, hostsOf } = await start(['a', 'a', 'b']);
    const [first, , far] = nodes;
    far.state.maxPinnedBytes = 3 * PACK_BYTES;
    for (const image of snapshots) await shelve(first, image);
    expect(snapshots.map(hostsOf)).toEqual([
      ['n1', 'n3'],
      ['n1', 'n3'],
      ['n1', 'n2'],
    ]);
    expect(Object.keys(far.content())).toEqual(['0', '4', '5', '6']);
  });

  test('replicates a snapshot to two other hosts if the shelving host refuses the pin', async () => {
    const { nodes, shelve, hostsOf } = await start(['a', 'a', 'b']);
    nodes[0].state.maxPinnedBytes = 1;
    await shelve(nodes[0], web);
    expect(hostsOf(web)).toEqual(['n2', 'n3']);
  });

  test("moves a new snapshot out of a draining host's cache", async () => {
    const { nodes, shelve, hostsOf } = await start(['a', 'a', 'b']);
    nodes[0].state.isDraining = true;
    await shelve(nodes[0], web);
    expect([hostsOf(web), nodes[0].content()[4]]).toEqual([['n2', 'n3'], undefined]);
  });

  test('does not replicate to another host when one replica is configured, even if the shelving host refuses the pin', async () => {
    const { nodes, shelve, hostsOf, settings } = await start(['a', 'b']);
    settings.replicas = 1;
    nodes[0].state.maxPinnedBytes = 1;
    await shelve(nodes[0], web);
    expect(hostsOf(web)).toEqual([]);
  });

  test.for([
    { state: {}, expected: ['n1', 'n3'] },
    { state: { isDraining: true }, expected: ['n2', 'n3'] },
    { state: { maxPinnedBytes: 1 }, expected: ['n2', 'n3'] },
  ])('pins a snapshot whose host is not a cluster member at the time of its offer: %j', async ({ state, expected }) => {
    const { nodes, shelve, hostsOf, members, clock } = await start(['a', 'a', 'b']);
    const before = new Map(members);
    Object.assign(nodes[0].state, state);
    members.delete(nodes[0].peer);
    await shelve(nodes[0], web);
    for (const [peer, member] of before) members.set(peer, member);
    await clock.advance(10_000);
    expect(hostsOf(web)).toEqual(expected);
  });

  test('leaves the second replica to the deciding seeder, which creates it within seconds', async () => {
    const { nodes, shelve, hostsOf, settings, deps, reported, clock } = await start(['a', 'b']);
    settings.isDeciding = false;
    const lifecycle = createLifecycle();
    onTestFinished(() => lifecycle.close());
    const deciding = new ShelvedReplicas({ ...deps, isDeciding: () => true });
    void deciding.run(lifecycle);
    await clock.advance(5000);
    await shelve(nodes[0], web);
    expect(hostsOf(web)).toEqual(['n1']);
    for (const offer of reported) deciding.noteOffer(offer);
    await clock.advance(5000);
    expect(hostsOf(web)).toEqual(['n1', 'n2']);
  });

  test.for([0, 5000, 20_000, 8 * MINUTE_MS])(
    'does not move replicas after a seeder takeover when a host reconnects %i ms later',
    async (lateMs) => {
      const { nodes, shelve, hostsOf, settings, deps, reported, clock, groups, members } = await start(['a', 'a', 'b']);
      settings.isDeciding = false;
      groups.set('n3', undefined);
      const first = createLifecycle();
      const deciding = new ShelvedReplicas({ ...deps, isDeciding: () => true });
      void deciding.run(first);
      await clock.advance(20_000);
      await shelve(nodes[0], web);
      for (const offer of reported) deciding.noteOffer(offer);
      await clock.advance(5000);
      await first.close();

      const before = new Map(members);
      groups.set('n3', 'default');
      members.delete(nodes[1].peer);
      settings.isDeciding = true;
      await clock.advance(lateMs);
      for (const [peer, member] of before) members.set(peer, member);
      await clock.advance(3 * MINUTE_MS);
      expect(hostsOf(web)).toEqual(['n1', 'n2']);
      settings.replicas = 3;
      await clock.advance(20_000);
      expect(hostsOf(web)).toEqual(['n1', 'n2', 'n3']);
    },
  );

  test('does not move replicas when the seeder discovers a snapshot between the listings of its two hosts', async () => {
    const { nodes, shelve, hostsOf, deps, clock, settings, groups } = await start(['a', 'a', 'b']);
    groups.set('n3', undefined);
    await shelve(nodes[0], web);
    settings.isDeciding = false;
    groups.set('n3', 'default');
    let isKnown = false;
    const describe: typeof deps.describe = (image) => (isKnown ? deps.describe(image) : undefined);
    const other = new ShelvedReplicas({ ...deps, describe, isDeciding: () => true });
    const lifecycle = createLifecycle();
    onTestFinished(() => lifecycle.close());
    void other.run(lifecycle);
    await clock.advance(20_000);
    isKnown = true;
    other.noteOffer({
      image: web.record.ref,
      host: nodes[0].peer,
      shelvedOn: { host: 'n1', group: 'default' },
      isPinned: true,
    });
    await clock.advance(10_000);
    expect(hostsOf(web)).toEqual(['n1', 'n2']);
  });

  test('waits ten minutes for an offline host before replacing its replica, even after a seeder restart', async () => {
    const { nodes, shelve, hostsOf, clock, restartSeeder } = await start(['a', 'b', 'a']);
    await shelve(nodes[0], web);
    await nodes[0].stop();
    await restartSeeder();
    await clock.advance(8 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n2']);
    await clock.advance(4 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n2', 'n3']);
  });

  test('picks another host within seconds if one is unresponsive, and uses that host again after it recovers', async () => {
    const { nodes, shelve, hostsOf, handlers, clock, settings } = await start(['a', 'b', 'a']);
    await clock.advance(5000);
    handlers.delete('n2');
    await shelve(nodes[0], web);
    expect(hostsOf(web)).toEqual(['n1', 'n3']);
    settings.replicas = 3;
    await nodes[1].stop();
    await clock.advance(5000);
    await nodes[1].start();
    await clock.advance(1.2 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n1', 'n2', 'n3']);
  });

  test.for([0, MINUTE_MS])('asks a host again that returns without its pin after %i ms', async (downMs) => {
    const { nodes, shelve, hostsOf, clock } = await start(['a', 'b']);
    await shelve(nodes[0], web);
    await nodes[1].delete(web);
    await nodes[1].stop();
    await clock.advance(downMs);
    await nodes[1].start();
    await clock.advance(15_000);
    expect(hostsOf(web)).toEqual(['n1', 'n2']);
  });

  test('asks a host again that lost its pin in a cache failure, once its cache works', async () => {
    const { nodes, shelve, hostsOf, clock } = await start(['a', 'b']);
    await shelve(nodes[0], web);
    await nodes[1].delete(web);
    nodes[1].state.isDraining = true; // a host reports both states alike
    await clock.advance(1.2 * MINUTE_MS);
    nodes[1].state.isDraining = false;
    await clock.advance(1.2 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n1', 'n2']);
  });

  test("keeps an unapproved host's snapshot only on that host, and replicates it within seconds of approval", async () => {
    const { nodes, shelve, hostsOf, clock, groups } = await start(['a', 'b', 'a']);
    groups.set('n1', undefined).set('n3', 'bank');
    await shelve(nodes[0], web);
    await clock.advance(15 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n1']);
    groups.set('n1', 'bank');
    await clock.advance(10_000);
    expect(hostsOf(web)).toEqual(['n1', 'n3']);
  });

  test('moves replicas when the shelving host leaves the default group, but not when it leaves any other group', async () => {
    const { nodes, shelve, hostsOf, clock, groups } = await start(['a', 'b', 'a', 'a']);
    await shelve(nodes[0], web);
    groups.set('n1', 'bank').set('n3', 'bank');
    await clock.advance(20_000);
    expect(hostsOf(web)).toEqual(['n1', 'n3']);
    expect(nodes[1].content()).toEqual({});
    groups.set('n1', 'default');
    await clock.advance(15 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n3']);
  });

  test('keeps a snapshot that predates host groups in the first group assigned to its shelving host', async () => {
    const { nodes, shelve, hostsOf, clock, groups } = await start(['a', 'b', 'a']);
    await shelve(nodes[0], web);
    groups.set('n1', 'bank').set('n2', 'bank');
    await clock.advance(10_000);
    for (const node of nodes) await node.stop().then(() => node.start());
    groups.set('n1', 'default');
    await clock.advance(15 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n2']);
  });

  test("replaces a removed host's replica within seconds and within the same group, even after a seeder restart", async () => {
    const { nodes, shelve, hostsOf, clock, groups, expelled, restartSeeder } = await start(['a', 'b', 'a', 'c']);
    for (const host of ['n1', 'n2', 'n3']) groups.set(host, 'bank');
    await shelve(nodes[0], web);
    await restartSeeder();
    await clock.advance(11 * MINUTE_MS);
    expelled.add('n1');
    await nodes[0].stop();
    await clock.advance(10_000);
    expect(hostsOf(web)).toEqual(['n2', 'n3']);
  });

  test('pins nothing for an offer with an invalid image key', async () => {
    const { seeder, nodes, replicas, run } = await start(['a']);
    await seeder.download(web);
    await run(
      replicas.pinOffered(nodes[0].peer, { ...(web.record as ImageKey), imageBytes: 1 }, new AbortController()),
    );
    expect(nodes[0].pins().list()).toEqual([]);
  });

  test('replaces the replica of a dead host but not of a rebooting one, and removes the surplus if the host returns', async () => {
    const { nodes, shelve, hostsOf, clock } = await start(['a', 'b', 'a']);
    await shelve(nodes[0], web);
    await nodes[0].stop();
    await clock.advance(8 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n2']);
    await clock.advance(4 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n2', 'n3']);
    await nodes[0].start();
    await clock.advance(2 * MINUTE_MS);
    expect(hostsOf(web)).toHaveLength(2);
    expect(hostsOf(web)).toContain('n2');
  });

  test('does not replicate when one replica is configured, or when no compute host holds the snapshot', async () => {
    const { nodes, shelve, hostsOf, clock, settings } = await start(['a', 'b']);
    settings.replicas = 1;
    await shelve(nodes[0], web);
    await nodes[0].stop();
    settings.replicas = 2;
    await clock.advance(30 * MINUTE_MS);
    expect(hostsOf(web)).toEqual([]);
  });

  test('does not replicate from a host that has evicted its replica since its last listing', async () => {
    const { nodes, shelve, hostsOf, clock } = await start(['a', 'b']);
    await clock.advance(30_000);
    await shelve(nodes[0], web);
    for (const node of nodes) await node.cache.evict(0);
    await clock.advance(5 * MINUTE_MS);
    expect(hostsOf(web)).toEqual([]);
  });

  test('keeps the newest snapshots on full hosts, and removes the others from their caches', async () => {
    const { nodes, shelve, hostsOf } = await start(['a', 'b']);
    for (const node of nodes) node.state.maxPinnedBytes = 2 * PACK_BYTES;
    const many = await Promise.all([4, 5, 6, 7, 8].map((pack) => imageOf(`vm${pack}`, [pack])));
    for (const image of many) await shelve(nodes[0], image);
    expect(many.map((image) => hostsOf(image).length)).toEqual([0, 1, 1, 1, 1]);
    expect(nodes.flatMap((node) => Object.keys(node.content())).sort()).toEqual(['5', '6', '7', '8']);
  });

  test('moves replicas off a host that is draining or whose capacity is taken by a prefetch', async () => {
    const { seeder, nodes, shelve, hostsOf, clock } = await start(['a', 'b', 'a']);
    nodes[1].state.maxPinnedBytes = 1.5 * PACK_BYTES;
    await shelve(nodes[0], web);
    await clock.advance(MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n1', 'n2']);
    nodes[0].state.isDraining = true;
    const add = [wanted('prefetch', await imageOf('debian', [1]))];
    expect(await seeder.request(nodes[1], { add })).toMatchObject([{ state: 'complete' }]);
    await clock.advance(2 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n3']);
    expect([nodes[0].content()[4], nodes[1].content()[4]]).toEqual([undefined, undefined]);
  });

  test.for([1, 2])(
    'keeps a replica on a draining host if no other host can accept it (%i replicas configured)',
    async (wantedReplicas) => {
      const { nodes, shelve, hostsOf, clock, settings, replicas } = await start(['a', 'b']);
      settings.replicas = wantedReplicas;
      nodes[1].state.maxPinnedBytes = 1;
      await shelve(nodes[0], web);
      nodes[0].state.isDraining = true;
      expect(replicas.movesFrom(nodes[0].peer)).toEqual({ moving: ['web'], unplaced: [] });
      await clock.advance(15_000);
      expect(replicas.movesFrom(nodes[0].peer)).toEqual({ moving: [], unplaced: ['web'] });
      expect(replicas.movesFrom(nodes[1].peer)).toEqual({ moving: [], unplaced: [] });
      await clock.advance(5 * MINUTE_MS);
      expect(hostsOf(web)).toEqual(['n1']);
    },
  );

  test('reports a replica as moving until another host has a complete replica', async () => {
    const { nodes, shelve, hostsOf, clock, replicas } = await start(['a', 'b']);
    const gate = Promise.withResolvers<void>();
    nodes[1].state.beforeFetch = () => gate.promise;
    await shelve(nodes[0], web);
    nodes[0].state.isDraining = true;
    await clock.advance(5 * MINUTE_MS);
    expect(replicas.movesFrom(nodes[0].peer)).toEqual({ moving: ['web'], unplaced: [] });
    gate.resolve();
    await clock.advance(MINUTE_MS);
    expect([hostsOf(web), replicas.movesFrom(nodes[0].peer)]).toEqual([['n2'], { moving: [], unplaced: [] }]);
  });

  test("keeps only the shelving host's replica when the operator lowers the replica count to one", async () => {
    const { nodes, shelve, hostsOf, clock, settings } = await start(['a', 'b']);
    await shelve(nodes[1], web);
    settings.replicas = 1;
    await clock.advance(10_000);
    expect([hostsOf(web), nodes[0].content()]).toEqual([['n2'], {}]);
  });

  test('neither sends the image record to a host that falsely reports a pin, nor counts that pin as a replica', async () => {
    const { nodes, shelve, hostsOf, handlers, clock } = await start(['a', 'b', 'a']);
    const received: Uint8Array[] = [];
    const claim = {
      owner: 'shelve',
      image: web.record.ref,
      manifest: 'ab'.repeat(32) as never,
      state: 'complete',
    } as const;
    const status = {
      ...claim,
      requester: '',
      isPartial: false,
      reason: '',
      wantedBytes: 1,
      presentBytes: 1,
      lifeMs: Infinity,
    };
    handlers.set('n3', async ({ bytes }) => {
      received.push(bytes);
      return pinAnswer.encode({ pins: [status] });
    });
    await shelve(nodes[0], web);
    await clock.advance(5 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n1', 'n2']);
    expect(received.flatMap((bytes) => pinRequest.decode(bytes).add)).toEqual([]);
  });

  test('does not pin a community image that is named like a shelved snapshot', async () => {
    const { nodes, shelve, published, clock } = await start(['a', 'b']);
    const community = await imageOf('community', [1]);
    published.add(community.record.ref);
    await shelve(nodes[0], community);
    await clock.advance(MINUTE_MS);
    expect(nodes.flatMap((node) => node.pins().list())).toEqual([]);
  });

  test('removes the replicas of a snapshot that becomes a community image', async () => {
    const { nodes, shelve, hostsOf, published, clock } = await start(['a', 'b']);
    for (const image of snapshots) await shelve(nodes[0], image);
    published.add(web.record.ref);
    await clock.advance(MINUTE_MS);
    expect(snapshots.map(hostsOf)).toEqual([[], ['n1', 'n2'], ['n1', 'n2']]);
  });

  test.for([
    { what: 'a public image', seeds: [1], group: 'default' },
    { what: 'a public image', seeds: [1], group: undefined },
    { what: 'a private image', seeds: [4], group: undefined },
  ])('does not replicate $what for which a host in group $group forges a pin', async ({ seeds, group }) => {
    const { seeder, nodes, forgePin, hostsOf, published, groups, clock } = await start(['a', 'b', 'a']);
    const image = await imageOf('bait', seeds);
    if (image.record.dedupScope === publicScope) published.add(image.record.ref);
    await Promise.all([seeder.download(image), nodes[2].download(image)]);
    groups.set('n3', group);
    forgePin(nodes[2], image, { host: 'n1', group: 'default' });
    await clock.advance(15 * MINUTE_MS);
    expect(hostsOf(image)).toEqual([]);
  });

  test.for([
    { host: 'n3', group: 'default' },
    { host: 'n3', group: 'bank' },
    { host: 'n3', group: '' },
    { host: '', group: 'default' },
  ])('keeps and repairs the replicas when an unapproved host reports a pin from %j', async (shelvedOn) => {
    const { nodes, shelve, forgePin, hostsOf, groups, expelled, clock } = await start(['a', 'a', 'b', 'a', 'a']);
    groups.set('n3', undefined).set('n4', 'bank').set('n5', 'bank');
    await shelve(nodes[0], web);
    forgePin(nodes[2], web, shelvedOn);
    await clock.advance(15 * MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n1', 'n2']);
    groups.set('n4', 'default');
    expelled.add('n2');
    await nodes[1].stop();
    await clock.advance(MINUTE_MS);
    expect(hostsOf(web)).toEqual(['n1', 'n4']);
  });

  test.for(['filling', 'complete'] as const)(
    'replicates within seconds while many unapproved hosts report a %s pin and respond slowly',
    async (state) => {
      const { seeder, nodes, add, shelve, hostsOf, handlers, groups, clock } = await start(['a', 'b', 'a']);
      groups.set('n3', undefined);
      // The seeder lists a host with a filling pin in every round, and asks a host without capacity to remove its pin.
      const bait = await imageOf('bait', [8]);
      await seeder.download(bait);
      const name = { owner: 'shelve', image: bait.record.ref, manifest: bait.record.manifest, requester: '' } as const;
      const pin = { ...name, state, isPartial: false, reason: '', wantedBytes: 1, presentBytes: 0, lifeMs: Infinity };
      let calls = 0;
      for (let index = 0; index < 96; index += 1) {
        groups.set(`slow${index}`, undefined);
        handlers.set((await add(`slow${index}`)).peer, async () => {
          calls += 1;
          await clock.sleep(4500);
          return pinAnswer.encode({ pins: [pin], capacityBytes: state === 'filling' ? undefined : 0 });
        });
      }
      await clock.advance(MINUTE_MS);
      for (const image of snapshots) {
        const startedAtMs = clock.now();
        await shelve(nodes[0], image);
        expect(hostsOf(image)).toEqual(['n1', 'n2']);
        expect(clock.now() - startedAtMs).toBeLessThan(12_000);
      }
      // No backlog of calls has built up.
      for (const peer of handlers.keys())
        if (peer.startsWith('slow'))
          handlers.set(peer, async () => {
            calls += 1;
            return pinAnswer.encode({ pins: [] });
          });
      calls = 0;
      await clock.advance(10_000);
      expect(calls).toBeLessThanOrEqual(3 * 96);
    },
  );

  test("records the shelving host from an unapproved host's offer, but not from its pin alone", async () => {
    const { seeder, nodes, forgePin, deps, groups, clock } = await start(['a', 'b', 'a']);
    groups.set('n3', undefined);
    await seeder.download(web);
    forgePin(nodes[2], web, { host: 'n3', group: '' });
    const noted: ShelvedOn[] = [];
    const other = new ShelvedReplicas({ ...deps, noteShelvedOn: (_, shelvedOn) => void noted.push(shelvedOn) });
    const lifecycle = createLifecycle();
    onTestFinished(() => lifecycle.close());
    void other.run(lifecycle);
    await clock.advance(MINUTE_MS);
    expect(noted).toEqual([]);

    const shelvedOn = { host: 'n3', group: '' };
    other.noteOffer({ image: web.record.ref, host: nodes[2].peer, shelvedOn, isPinned: true });
    noted.length = 0; // as if the offer had arrived before the seeder knew the image
    await clock.advance(15_000);
    expect(noted).toContainEqual(shelvedOn);
  });

  test('does not record an unapproved host as the shelving host of a snapshot that approved hosts hold', async () => {
    const { nodes, shelve, deps, groups, clock } = await start(['a', 'b', 'a']);
    groups.set('n3', undefined);
    await shelve(nodes[0], web);
    const noted: ShelvedOn[] = [];
    const other = new ShelvedReplicas({ ...deps, noteShelvedOn: (_, shelvedOn) => void noted.push(shelvedOn) });
    const lifecycle = createLifecycle();
    onTestFinished(() => lifecycle.close());
    void other.run(lifecycle);
    await clock.advance(5000);
    other.noteOffer({
      image: web.record.ref,
      host: nodes[2].peer,
      shelvedOn: { host: 'n3', group: '' },
      isPinned: true,
    });
    expect(noted.filter(({ host }) => host !== 'n1')).toEqual([]);
  });
});

test('splits ranges into slices that cover every byte exactly once and respect the size limit', async () => {
  const lengths = fc.array(fc.integer({ min: 1, max: 50 }));
  await fc.assert(
    fc.property(lengths, fc.integer({ min: 1, max: 60 }), (all, maxBytes) => {
      const ranges = all.map((length, index) => ({ from: 100 * index, to: 100 * index + length }));
      const bytesOf = (some: readonly { from: number; to: number }[]) =>
        some.flatMap(({ from, to }) => Array.from({ length: to - from }, (_, at) => from + at));
      const slices = Array.from(sliceRanges(ranges, maxBytes), bytesOf);
      expect(slices.flat()).toEqual(bytesOf(ranges));
      expect(slices.filter(({ length }) => length === 0 || length > maxBytes)).toEqual([]);
    }),
  );
});

function readinessDeps({ holdings, peersOf, clock }: World, seeder: Host): ReadinessDeps {
  return {
    ...seeder,
    trust,
    holdings,
    nodes: () => peersOf('node'),
    seeders: () => [],
    hasCompleteReplica: () => false,
    describe: () => undefined,
    snapshots: () => [listedOf(web)],
    explain: () => ({ reason: 'replicating' }),
    backgroundReads: () => ({ bytes: 0, bytesPerSecond: 0 }),
    recentMs: WITHOUT_STORE.recentMs,
    listForms: () => new Set(['file']),
    isMakingRawImage: () => false,
    listedAtMs: () => clock.wallMs(),
  };
}

test('reports a snapshot as ready only if connected compute hosts hold all its packs', async () => {
  const unsigned = { ...listedOf(web), ref: 'new' as ImageRef, imageBytes: 1234 };
  const ofHost = fc.tuple(fc.subarray([0, 1, 4, 5, 6, 7]), fc.boolean());
  const property = fc.property(fc.array(ofHost, { maxLength: 3 }), async (hosts) => {
    const world = createWorld();
    const { add, run } = world;
    const seeder = await add('seeder');
    for (const image of snapshots) await seeder.download(image);
    const reachable = new Set<string>();
    for (const [index, [packs, isAlive]] of hosts.entries()) {
      const node = await add(`n${index + 1}`);
      const content = packs.length > 0 ? await imageOf('content', packs) : undefined;
      if (content) await node.download(content);
      if (!isAlive) await node.stop();
      else for (const pack of content?.manifest.packs ?? []) reachable.add(pack);
    }
    const listed = () => [unsigned, ...snapshots.map(listedOf)];
    const deps = { ...readinessDeps(world, seeder), snapshots: listed };
    const incomplete = snapshots.filter(({ manifest }) => manifest.packs.some((pack) => !reachable.has(pack)));
    expect(await run(createReadiness(deps, new AbortController())())).toMatchObject({
      snapshots: 4,
      readySnapshots: snapshots.length - incomplete.length,
      storeBytes: incomplete.reduce((sum, { record }) => sum + record.imageBytes, unsigned.imageBytes),
    });
  });
  await fc.assert(property, { numRuns: 30 });
});

describe('snapshot readiness', async () => {
  const compressedRawImage = await imageOf('raw-image:web', [1, 5, 6]);
  /** Starts a cluster in which both the seeder and a node have cached the snapshot. */
  async function startCounting() {
    const world = createWorld();
    const seeder = await world.add('seeder');
    const node = await world.add('node');
    await Promise.all([seeder.download(web), node.download(web)]);
    const forecast = (changes: Partial<ReadinessDeps>) =>
      world.run(createReadiness({ ...readinessDeps(world, seeder), ...changes }, new AbortController())());
    const count = async (changes: Partial<ReadinessDeps>) => ({
      ...(await forecast(changes)),
      forecasts: undefined,
      backgroundReads: undefined,
    });
    return { ...world, seeder, node, count, forecast };
  }
  const reading = (...forms: SnapshotForm[]) => ({ listForms: () => new Set(forms) });
  const ready = { snapshots: 1, readySnapshots: 1, storeBytes: 0 };
  const needing = (packs: number) => ({ snapshots: 1, readySnapshots: 0, storeBytes: packs * PACK_BYTES });

  test('evaluates a compressed snapshot in the forms that the hosts read (file, raw image or both)', async () => {
    const { seeder, node, count } = await startCounting();
    await seeder.download(compressedRawImage);
    expect(await count(reading('file'))).toEqual(ready);
    // Without the raw image, Nova downloads the file from the host and converts it.
    expect(await count(reading('rawImage'))).toEqual(needing(0));
    expect(await count(reading('file', 'rawImage'))).toEqual(needing(0));
    await node.cache.evict(0);
    await node.download(compressedRawImage);
    expect(await count(reading('file'))).toEqual(needing(2));
    expect(await count(reading('rawImage'))).toEqual(ready);
    expect(await count(reading('file', 'rawImage'))).toEqual(needing(2));
  });

  test('counts an uncompressed snapshot as ready whichever forms the hosts read', async () => {
    const { seeder, count } = await startCounting();
    await seeder.download(await imageOf('raw-image:web', [4, 0]));
    expect(await count(reading('file', 'rawImage'))).toEqual(ready);
  });

  test('reports a snapshot as not ready if its prepared disk would have to wait for the raw image', async () => {
    const { count } = await startCounting();
    const isMakingRawImage = (): boolean => true;
    expect(await count({ ...reading('rawImage'), isMakingRawImage })).toEqual(needing(0));
    expect(await count({ ...reading('file'), isMakingRawImage })).toEqual(ready);
    expect(await count(reading('rawImage'))).toEqual(ready);
  });

  test('counts the entire file as a Glance store read if one chunk is missing, unless a seeder has that chunk', async () => {
    const { seeder, node, count } = await startCounting();
    await node.cache.evict(0, { only: new Set([packId(4)]) });
    expect(await count({})).toEqual(needing(2));
    expect(await count({ seeders: () => [seeder.peer] })).toEqual(needing(0));
  });

  test("trusts a host's report of a complete replica for base image blocks, but not for changed blocks", async () => {
    const { node, count } = await startCounting();
    await node.cache.evict(0, { only: new Set([packId(0)]) });
    expect(await count({})).toEqual(needing(2));
    expect(await count({ hasCompleteReplica: () => true })).toEqual(ready);
    await node.cache.evict(0);
    expect(await count({ hasCompleteReplica: () => true })).toEqual(needing(2));
  });

  test('warns about a private base image that no host has cached, because Nova downloads it too', async () => {
    const { seeder, node, count } = await startCounting();
    const base = await imageOf('golden', [8]);
    const withBase = {
      snapshots: () => [{ ...listedOf(web), baseImage: base.record.ref }],
      describe: () => listedOf(base),
    };
    expect(await count(withBase)).toEqual({ ...ready, caveat: expect.stringContaining('quarry prefetch golden') });
    await Promise.all([seeder.download(base), node.download(base)]);
    expect(await count(withBase)).toEqual(ready);
  });

  test('warns about a base image that has become private, even though hosts have its public chunks', async () => {
    const { seeder, node, count } = await startCounting();
    const base = await imageOf('retired', [0]);
    await Promise.all([seeder.download(base), node.download(base)]);
    const counted = await count({
      snapshots: () => [{ ...listedOf(web), baseImage: base.record.ref }],
      describe: () => ({ ...listedOf(base), dedupScope: web.record.dedupScope }),
    });
    expect(counted).toEqual({ ...ready, caveat: expect.stringContaining('quarry prefetch retired') });
  });

  test('gives a reason for every snapshot that is not ready, with "old" taking precedence', async () => {
    const { node, forecast, clock } = await startCounting();
    const reasonAt = async (days: number) => {
      const snapshots = () => [{ ...listedOf(web), createdAtMs: clock.wallMs() - days * DAY_MS }];
      return (await forecast({ snapshots, explain: () => ({ reason: 'no-capacity' }) }))?.forecasts[0]?.unready?.reason;
    };
    expect([await reasonAt(29), await reasonAt(31)]).toEqual([undefined, undefined]);
    await node.cache.evict(0);
    expect([await reasonAt(29), await reasonAt(31)]).toEqual(['no-capacity', 'old']);
  });

  test('warns that Glance may have more snapshots if the seeder has no recent image list', async () => {
    const { count, clock } = await startCounting();
    for (const atMs of [undefined, clock.wallMs() - 6 * MINUTE_MS])
      expect(await count({ listedAtMs: () => atMs })).toEqual({ ...ready, caveat: expect.stringContaining('more') });
  });
});
