// Runs one random sequence of operations with real daemons and disks. packages/pins/test/groups.test.ts runs many
// sequences on a virtual clock.
import { startSmallSite, until, type NamedNode } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { undrain } from '../../packages/daemon/src/control/control-api.ts';
import { approveHosts, removeHost } from '../../packages/daemon/src/features/hosts/api.ts';
import { runOn } from './support/daemon-steps.ts';
import { addHost, findOnDisks, hasPinned, shelve, WITH_READ_LIMIT } from './support/marked-snapshots.ts';
import { startSmallGlance } from './support/small-glance.ts';

const SEED = 78;
const STEPS = { join: 1, approve: 7, shelve: 5, drain: 1, remove: 1 };

interface Snapshot {
  readonly id: string;
  readonly shelvedOn: NamedNode;
  /**
   * Undefined if the host was awaiting approval when it shelved. The snapshot then belongs to whichever group that host
   * joins.
   */
  readonly group: string | undefined;
  /** The names of the hosts that have been allowed to receive the snapshot at any point. */
  readonly allowed: Set<string>;
}

test('private data reaches only approved hosts in the correct group, and is deleted from a removed host', async () => {
  await using site = await startSmallSite(await startSmallGlance([]), WITH_READ_LIMIT);
  const { client } = site.seeder;
  const random = createSeededRandom(SEED);
  const pick = <Item>(items: readonly Item[]): Item => items[Math.floor(random.next() * items.length)] as Item;
  const hosts = await Promise.all([0, 1, 2].map((number) => addHost(site, `host-${number}`)));
  const removed = new Set<NamedNode>();
  const groups = new Map<NamedNode, string>();
  const hostsOf = (group: string | undefined) => hosts.filter((host) => group && groups.get(host) === group);
  const snapshots: Snapshot[] = [];
  let secondReplicas = 0;

  const actions: Record<keyof typeof STEPS, (host: NamedNode) => Promise<unknown>> = {
    join: async () => hosts.push(await addHost(site, `host-${hosts.length}`, ['--zone', 'far'])),
    async approve(host) {
      const group = pick(['bank', 'clinic']);
      groups.set(host, group);
      await client.call(approveHosts, { hosts: [host.name], group });
    },
    async shelve(host) {
      const id = await shelve(site.glance, host);
      snapshots.push({ id, shelvedOn: host, group: groups.get(host), allowed: new Set([host.name]) });
      const others = hostsOf(groups.get(host)).filter((other) => other !== host && !removed.has(other));
      if (others.length === 0) return;
      await until(async () => (await Promise.all(others.map((other) => hasPinned(other, id)))).includes(true));
      expect(await findOnDisks(id, others)).toHaveLength(1);
      secondReplicas += 1;
    },
    async drain(host) {
      await runOn(host, 'drain', '--no-wait');
      await host.client.call(undrain, {});
    },
    async remove(host) {
      removed.add(host);
      await client.call(removeHost, { host: host.name });
    },
  };
  const steps = Object.entries(STEPS)
    .flatMap(([kind, length]) =>
      Array.from({ length }, () => ({ kind: kind as keyof typeof STEPS, at: random.next() })),
    )
    .sort((a, b) => a.at - b.at);
  const history: string[] = [];
  for (const { kind } of steps) {
    const host = pick(hosts.filter((one) => !removed.has(one)));
    history.push(`${kind} ${host.name}`);
    await actions[kind](host);
    for (const { id, shelvedOn, group = groups.get(shelvedOn), allowed } of snapshots) {
      for (const { name } of hostsOf(group)) allowed.add(name);
      const forbidden = hosts.filter((one) => removed.has(one) || !allowed.has(one.name));
      expect(await findOnDisks(id, forbidden), history.join(', ')).toEqual([]);
    }
  }
  expect(secondReplicas, history.join(', ')).toBeGreaterThan(1);
});
