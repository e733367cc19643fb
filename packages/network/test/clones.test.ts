import { createVirtualClock, systemRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { CLONE_PROTOCOL } from '../src/clones.ts';
import { createIdentity } from '../src/index.ts';
import type { IdentityClone, Identity, Libp2pNetwork, Role } from '../src/index.ts';
import { connected, roundTrip, startNode, until } from './nodes.ts';

async function startHost(identity: Identity, startedAtMs: number, role: Role = 'node') {
  const found: IdentityClone[] = [];
  const clock = Object.assign(createVirtualClock(), { wallMs: () => startedAtMs });
  const network = await startNode({}, { identity, role, clock, onClone: (clone) => found.push(clone) });
  return { network, found };
}

test.for([
  { name: 'the host that started later', first: [2000, 'node'], second: [1000, 'node'], yields: [true, false] },
  { name: 'the node rather than the seeder', first: [1000, 'node'], second: [2000, 'seeder'], yields: [true, false] },
  {
    name: 'exactly one host if both started together',
    first: [1000, 'seeder'],
    second: [1000, 'seeder'],
    yields: undefined,
  },
] as const)('resolves a duplicate identity by disconnecting $name', async ({ first, second, yields }) => {
  const identity = await createIdentity(systemRandom);
  const witness = await startNode({}, { clock: createVirtualClock() });
  const hosts = [await startHost(identity, first[0], first[1]), await startHost(identity, second[0], second[1])];
  for (const { network } of hosts) await network.dial(witness.peerId, witness.addresses()).catch(() => {});
  await until(() => hosts.every(({ found }) => found.length > 0));
  const answers = hosts.map(({ found }) => found[0]?.isThisHost);
  expect(yields ? answers : answers.toSorted((a, b) => Number(a) - Number(b))).toEqual(yields ?? [false, true]);
});

test('keeps only the oldest of several hosts with the same identity connected', async () => {
  const identity = await createIdentity(systemRandom);
  const witness = await startNode({}, { clock: createVirtualClock() });
  const hosts = await Promise.all([3, 1, 5, 2, 4].map((atMs) => startHost(identity, atMs)));
  await Promise.allSettled(hosts.map(({ network }) => network.dial(witness.peerId, witness.addresses())));
  const yielded = () => hosts.map(({ found }) => found.some(({ isThisHost }) => isThisHost));
  await until(() => yielded().filter(Boolean).length >= 4);
  expect(yielded()).toEqual([true, false, true, true, true]);
});

test('repeats a clone check that timed out', async () => {
  const identity = await createIdentity(systemRandom);
  const clock = createVirtualClock();
  const witness = await startNode({}, { clock });
  let signatures = 0;
  const sign: Identity['sign'] = (bytes) => ((signatures += 1) <= 2 ? new Promise(() => {}) : identity.sign(bytes));
  const hosts = [await startHost({ ...identity, sign }, 1000), await startHost({ ...identity, sign }, 2000)];
  for (const { network } of hosts) await network.dial(witness.peerId, witness.addresses());
  await until(() => signatures === 2);
  await clock.advance(15_000);
  await until(() => hosts[1]?.found[0]?.isThisHost === true);
});

/** Opens a clone check on the victim, with a malicious peer acting as the other end. */
async function openCheck(hostile: Libp2pNetwork, victim: Libp2pNetwork) {
  await hostile.dial(victim.peerId, victim.addresses());
  await connected(victim, hostile.peerId);
  const stream = await hostile.openMessages(victim.peerId, CLONE_PROTOCOL, {
    maxMessageBytes: 64,
    maxQueuedBytes: 999,
  });
  const check = { send: stream.send.bind(stream), got: [] as Uint8Array[], isClosed: false };
  stream.listen({ onMessage: (message) => check.got.push(message), onClose: () => (check.isClosed = true) });
  await until(() => check.got.length === 1);
  return check;
}

test("does not report a clone when a malicious peer reflects or replays the host's own messages", async () => {
  const identity = await createIdentity(systemRandom);
  const hostile = await startNode({}, { clock: createVirtualClock() });
  const before = await startHost(identity, 1000);
  const old = await openCheck(hostile, before.network);
  old.send(new Uint8Array(23).fill(9));
  await until(() => old.got.length === 2);
  await before.network.close();
  await until(() => hostile.peers().length === 0);

  const { network, found } = await startHost(identity, 2000);
  const replayed = await openCheck(hostile, network);
  for (const message of old.got) replayed.send(message);
  await until(() => replayed.isClosed);

  const [one, other] = [await openCheck(hostile, network), await openCheck(hostile, network)];
  one.send(other.got[0] as Uint8Array);
  await until(() => one.isClosed || one.got.length === 2);
  for (const message of one.got) other.send(message);
  if (one.got.length === 1) other.send(new Uint8Array(64));
  await until(() => other.isClosed);
  await roundTrip(hostile, network);
  expect([one.got.length, found]).toEqual([1, []]);
});
