// Each host name has one certificate, and only an operator can revoke a certificate.
import type { PeerId } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { KnownHost } from '../../../src/cluster/host-list.ts';
import { findNewEntry } from '../../../src/features/hosts/note-contacts.ts';
import { planApproval } from '../../../src/features/hosts/plan-approval.ts';
import { planRemoval } from '../../../src/features/hosts/remove-host.ts';
import { findJoinRefusal, MAX_UNAPPROVED_HOSTS } from '../../../src/features/join/decide-join.ts';
import { findHost } from '../../../src/features/operator/connect-operator.ts';

function hostOf(peer: string, facts: Partial<KnownHost> = {}): KnownHost {
  const usual = { name: 'c1', zone: 'a', hasClusterKey: false, address: '', version: '1', isConnected: false };
  return { peer: peer as PeerId, role: 'node', state: 'waiting', group: null, ...usual, ...facts };
}

const old = hostOf('old', { state: 'approved', group: 'bank', approvedAtMs: 2 });
const connected = (host: KnownHost): KnownHost => ({ ...host, isConnected: true });
const joining = (name: string, isOnSeederMachine = false) => ({
  peer: 'new',
  name,
  isOnSeederMachine: () => isOnSeederMachine,
});

test("a joining host cannot take any form of a connected host's name, but a reinstalled host can reuse its own", () => {
  for (const name of ['c1', 'C1', 'c1.example.org'])
    expect(findJoinRefusal(joining(name, true), [connected(old)])).toBe('name-taken');
  expect(findJoinRefusal(joining('c1'), [old])).toBeUndefined();
  expect(findJoinRefusal(joining('c1.west'), [connected({ ...old, name: 'c1.east' })])).toBeUndefined();
});

test("a joining node can take a seeder's name only if it runs on that seeder's machine", () => {
  const hosts = [connected({ ...old, role: 'seeder' })];
  expect([true, false].map((isOnSeederMachine) => findJoinRefusal(joining('c1', isOnSeederMachine), hosts))).toEqual([
    undefined,
    'name-taken',
  ]);
});

test('refuses joins once too many hosts are awaiting approval', () => {
  const hosts = Array.from({ length: MAX_UNAPPROVED_HOSTS }, (_, index) => hostOf(`p${index}`));
  expect([hosts, hosts.slice(1)].map((some) => findJoinRefusal(joining('c2'), some))).toEqual(['too-many', undefined]);
});

test.for([true, false])(
  'a reinstalled host inherits the group of the certificate that it replaces (connected: %s)',
  (isConnected) => {
    const host = hostOf('new', { isConnected });
    for (const request of [{ hosts: ['c1'] }, { hosts: [], isAll: true }])
      expect(planApproval(request, [old, host]).approvals).toEqual([{ host, group: 'bank', replaces: [old] }]);
  },
);

test("a machine that took a host's name during a reboot cannot be approved once the original host has reconnected", () => {
  const hosts = [connected(old), connected(hostOf('other'))];
  expect(planApproval({ hosts: [], isAll: true }, hosts)).toMatchObject({
    approvals: [],
    skipped: [{ host: hosts[1] }],
  });
  expect(() => planApproval({ hosts: ['other'] }, hosts)).toThrow('an approved host with the same name is connected');
  expect(planApproval({ hosts: ['c1'] }, hosts).approvals).toEqual([
    { host: hosts[0], group: 'bank', replaces: [hosts[1]] },
  ]);
});

test('a host name keeps its most recent group after removal, even if it rejoins without its DNS domain', () => {
  const removed: KnownHost = { ...old, name: 'c1.example.org', state: 'removed' };
  const hosts = [hostOf('older', { state: 'removed', group: 'default', approvedAtMs: 1 }), removed, hostOf('new')];
  expect(planApproval({ hosts: ['c1'] }, hosts).approvals).toMatchObject([{ group: 'bank', replaces: [] }]);
});

/** Returns the peer IDs that `quarry hosts remove`, `ban` and `drain` resolve a name to. */
function commandsFor(hosts: readonly KnownHost[]) {
  const self = { peer: 'seeder', host: 'seeder' };
  const hostList = { all: () => hosts, find: (peer: string) => hosts.find((host) => host.peer === peer) };
  const swarm = { members: () => [], absentMembers: () => [] };
  const cluster = { hostList, swarm, network: { addresses: () => [] }, hostNames: () => new Map() };
  const node = { disk: { self }, operator: { banned: { all: [], has: () => false } }, cluster } as never;
  return {
    remove: (name: string) => planRemoval({ self, hostList, pins: { list: () => [] } } as never, name).host.peer,
    ban: (name: string) => findHost(node, name, 'ban'),
    drain: (name: string) => findHost(node, name, undefined),
  };
}

test("a removed host's full name is ambiguous for remove and ban if a current host has the short name", () => {
  const removed = hostOf('removed', { name: 'c1.cloud.example', state: 'removed' });
  const { remove, ban, drain } = commandsFor([connected(old), removed]);
  expect(() => remove(removed.name)).toThrow('2 hosts match');
  expect(() => ban(removed.name)).toThrow('2 hosts match');
  expect([drain(removed.name), remove('c1'), ban('c1')]).toEqual(['old', 'old', 'old']);
  expect(commandsFor([removed]).remove(removed.name)).toBe('removed');
  const reinstalled = commandsFor([{ ...old, name: removed.name }, removed]);
  expect([reinstalled.remove(removed.name), reinstalled.ban(removed.name)]).toEqual(['old', 'old']);
});

test("a waiting host's full name resolves to that host, even if an approved host has the short name", () => {
  const waiting = hostOf('waiting', { name: 'c1.cloud.example' });
  const { remove, ban } = commandsFor([connected(old), waiting]);
  expect([remove(waiting.name), ban(waiting.name)]).toEqual(['waiting', 'waiting']);
  expect(planApproval({ hosts: [waiting.name] }, [old, waiting]).approvals).toMatchObject([{ host: waiting }]);
});

test('approve --all does not replace an offline host with a machine that joined from another address', () => {
  const hosts = [old, connected(hostOf('other', { address: '10.0.0.99' }))];
  expect(planApproval({ hosts: [], isAll: true }, hosts).approvals).toEqual([]);
  expect(planApproval({ hosts: ['c1'] }, hosts).approvals).toMatchObject([{ replaces: [old] }]);
});

test("a host named after another host's peer ID cannot receive that host's approval", () => {
  const hosts = [hostOf('12D3abcdefgh'), connected(hostOf('other', { name: 'abcdefgh' }))];
  expect(() => planApproval({ hosts: ['abcdefgh'] }, hosts)).toThrow('2 hosts match');
});

test('does not accept a zone as the name of a host to approve', () => {
  expect(() => planApproval({ hosts: ['c2'] }, [hostOf('other', { zone: 'c2' })])).toThrow('no host');
});

test('approve --all leaves one certificate per approved name, and never revokes that of a connected host', async () => {
  const facts = fc.record({
    name: fc.constantFrom('c1', 'C1', 'c2', 'c3'),
    state: fc.constantFrom('waiting', 'approved'),
    isConnected: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(facts), (all) => {
      const hosts = all.map((one, index) => hostOf(`p${index}`, one));
      const { approvals } = planApproval({ hosts: [], isAll: true }, hosts);
      const ended = approvals.flatMap(({ replaces }) => replaces);
      expect(ended.filter(({ isConnected }) => isConnected)).toEqual([]);
      const left = hosts.filter((host) => !ended.includes(host));
      for (const { host } of approvals)
        expect(left.filter(({ name }) => name.toLowerCase() === host.name.toLowerCase())).toEqual([host]);
    }),
  );
});

test('a node can update only the version in its host list entry, and at most once every ten minutes', () => {
  const known = { ...old, issuedAtMs: 0 };
  const shown = { ...old, name: 'c2', version: '2' };
  expect(findNewEntry(known, shown, 599_999)).toBeUndefined();
  expect(findNewEntry(known, shown, 600_000)).toMatchObject({ name: 'c1', version: '2' });
  expect(findNewEntry({ ...known, version: '' }, shown, 0)).toMatchObject({ name: 'c1', version: '2' });
});
