// Tests which hosts receive the key of a private image.
import type { ImageKey, PeerId } from '@quarry/content';
import { createLifecycle } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { DEFAULT_GROUP, findGroupViolation } from '../src/groups.ts';
import { pinRequest } from '../src/pin-messages.ts';
import { ShelvedReplicas } from '../src/shelved/shelved-replicas.ts';
import { createWorld, imageOf, listedOf, WITHOUT_STORE, trust, rawImageOf, wanted } from './pin-world.ts';
import type { Host, World } from './pin-world.ts';

const HOSTS = 5;
const snapshots = await Promise.all([4, 5, 6, 7].map((pack) => imageOf(`vm${pack}`, [0, pack])));
const [web] = snapshots as [(typeof snapshots)[number]];

/** Reports every image record that reaches the host, regardless of how the host handles it. */
function tap({ handlers }: World, { peer }: Host, onRecord: (image: string) => void): void {
  const handler = handlers.get(peer);
  if (!handler) throw new Error('the host is stopped');
  handlers.set(peer, (request) => {
    for (const { record } of pinRequest.decode(request.bytes).add) onRecord(record.ref);
    return handler(request);
  });
}

test('never sends an image key from one node to another, or from a seeder to an unapproved host', async () => {
  const world = createWorld();
  const seeder = await world.add('seeder');
  const node = await world.add('node');
  const target = await world.add('target');
  const received: string[] = [];
  tap(world, target, (image) => received.push(image));
  expect(await node.request(target, { add: [wanted('prefetch', web)] })).toMatchObject([{ state: 'refused' }]);
  world.groups.set('target', undefined);
  const add = [wanted('prefetch', web), wanted('shelve', web), wanted('prefetch', await imageOf('debian', [0]))];
  const states = (await seeder.request(target, { add })).map(({ state }) => state);
  expect({ states, received }).toEqual({ states: ['refused', 'refused', 'complete'], received: ['debian'] });
});

test("removes a host's pins from the seeder when that host is banned or removed", async () => {
  const { add, expelled, clock } = createWorld();
  const seeder = await add('seeder');
  const rawImage = await rawImageOf(web, [4]);
  await seeder.download(rawImage);
  for (const name of ['gone', 'other']) await (await add(name)).request(seeder, { add: [wanted('lazy', rawImage)] });
  expelled.add('gone');
  await clock.advance(10_000);
  expect(seeder.pins().list()).toMatchObject([{ requester: 'other' }]);
});

const step = fc.record({
  kind: fc.constantFrom('approve', 'approve', 'shelve', 'shelve', 'drain', 'remove', 'evict', 'restart', 'prefetch'),
  host: fc.nat(HOSTS - 1),
  group: fc.constantFrom(DEFAULT_GROUP, 'bank', 'clinic'),
  pauseMs: fc.constantFrom(0, 5000, 5000, 5000, 70_000),
});

test("sends image keys only to approved hosts in the shelving host's group, and logs every disclosure", async () => {
  let copiedKeys = 0;
  const property = fc.property(fc.array(step, { minLength: 15, maxLength: 25 }), async (steps) => {
    const world = createWorld();
    const { groups, expelled } = world;
    const logged = new Set<string>();
    const seeder = await world.add('seeder', { recordKey: async (host, image) => void logged.add(`${host} ${image}`) });
    /**
     * For each snapshot: the shelving host, and every group that the host has been in since. If the host was in a
     * dedicated group at shelve time, that group is final.
     */
    const shelves = new Map<string, { host: PeerId; groups: Set<string | undefined>; isFixed: boolean }>();
    const leaks: string[] = [];
    const nodes: Host[] = [];
    for (let index = 0; index < HOSTS; index += 1) {
      const node = await world.add(`n${index}`, { zone: `z${index % 2}` });
      nodes.push(node);
      groups.set(node.peer, undefined);
      tap(world, node, (image) => {
        if (!logged.has(`${node.peer} ${image}`)) leaks.push(`${image} is not logged for ${node.peer}`);
        if (shelves.get(image)?.host === node.peer) return;
        copiedKeys += 1;
        const group = seeder.hostList.groupOf(node.peer);
        if (group === undefined || !shelves.get(image)?.groups.has(group)) leaks.push(`${image} on ${node.peer}`);
      });
    }
    const startReplicas = () => {
      const lifecycle = createLifecycle();
      const replicas = new ShelvedReplicas({
        ...seeder,
        describe: (image) => ({ ...listedOf(web), ref: image }),
        reportOffer() {},
        trust,
        hosts: world.replicaHosts,
        isDeciding: () => true,
        wantedReplicas: () => 2,
        ...WITHOUT_STORE,
        listedHosts: () => [...world.groups.keys()] as PeerId[],
      });
      void replicas.run(lifecycle);
      return { replicas, lifecycle };
    };
    let running = startReplicas();

    for (const { kind, host, group, pauseMs } of steps) {
      const node = nodes[host] as Host;
      const next = snapshots[shelves.size];
      if (expelled.has(node.peer)) continue;
      if (kind === 'approve') {
        groups.set(node.peer, group);
        for (const shelve of shelves.values())
          if (shelve.host === node.peer && !shelve.isFixed) shelve.groups.add(group);
      } else if (kind === 'shelve' && next) {
        const own = groups.get(node.peer);
        shelves.set(next.record.ref, {
          host: node.peer,
          groups: new Set([own]),
          isFixed: (own ?? DEFAULT_GROUP) !== DEFAULT_GROUP,
        });
        await Promise.all([node.download(next), seeder.download(next)]);
        await world.run(running.replicas.pinOffered(node.peer, next.record as ImageKey, running.lifecycle));
      } else if (kind === 'prefetch') {
        const holders = running.replicas.holdersOf(web.record);
        const violation = findGroupViolation({ host: node.peer, isNamed: false }, { holders }, seeder.hostList);
        if (holders.length > 0 && !violation) await seeder.request(node, { add: [wanted('prefetch', web)] });
      } else if (kind === 'restart') {
        await running.lifecycle.close();
        running = startReplicas();
        await world.clock.advance(610_000);
      }
      if (kind === 'drain') node.state.isDraining = true;
      if (kind === 'evict') await node.cache.evict(0);
      if (kind === 'remove') expelled.add(node.peer); // it stays connected, as if it ran modified code
      await world.clock.advance(pauseMs);
    }
    await running.lifecycle.close();
    expect(leaks).toEqual([]);
  });
  await fc.assert(property, { numRuns: propertyRuns(60) });
  expect(copiedKeys).toBeGreaterThan(0);
});

test('requires --hosts to prefetch a private image with no known shelving host once there are several groups', async () => {
  const { add, groups } = createWorld();
  const { hostList } = await add('seeder');
  const violationOf = (isNamed: boolean) => findGroupViolation({ host: 'n1', isNamed }, { holders: [] }, hostList);
  groups.set('n1', DEFAULT_GROUP);
  expect(violationOf(false)).toBeUndefined();
  groups.set('n2', 'bank');
  expect([violationOf(false), violationOf(true)]).toEqual([expect.stringContaining('--hosts'), undefined]);
});

test.for([{ holders: [] }, { holders: [{ host: 'n1', shelvedOn: { host: '', group: DEFAULT_GROUP } }] }])(
  'prefetches a snapshot of unknown origin only to named hosts and to groups that have served its project: %j',
  async ({ holders }) => {
    const { add, groups } = createWorld();
    const { hostList } = await add('seeder');
    groups.set('n1', DEFAULT_GROUP);
    const violationOf = (isNamed: boolean, ...served: string[]) =>
      findGroupViolation({ host: 'n1', isNamed }, { holders, servedGroups: new Set(served) }, hostList);
    for (const served of [[], ['bank']]) expect(violationOf(false, ...served)).toContain('has not served its project');
    expect([violationOf(true), violationOf(false, DEFAULT_GROUP)]).toEqual([undefined, undefined]);
  },
);
