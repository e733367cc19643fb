import { once } from 'node:events';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { noise } from '@chainsafe/libp2p-noise';
import type { NoiseComponents } from '@chainsafe/libp2p-noise';
import { tcp } from '@libp2p/tcp';
import { yamux } from '@libp2p/yamux';
import { multiaddr } from '@multiformats/multiaddr';
import { createVirtualClock, systemClock, systemRandom } from '@quarry/runtime';
import { createLibp2p } from 'libp2p';
import { expect, onTestFinished, test } from 'vitest';
import { CALL_PROTOCOL } from '../src/call-messages.ts';
import { openCertificate, roles } from '../src/certificate.ts';
import type { Role } from '../src/certificate.ts';
import { openHandshakeFrames } from '../src/handshake-frames.ts';
import { createIdentity } from '../src/identity.ts';
import { redeemTicket } from '../src/join-exchange.ts';
import { joinRequest } from '../src/join-messages.ts';
import { createJoinTickets } from '../src/join-tickets.ts';
import { newClusterKey, startNode } from './nodes.ts';

const newHost = { identity: await createIdentity(systemRandom), name: 'compute-7', zone: 'rack-1' };

async function startSeeder() {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-tickets-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const clock = createVirtualClock();
  const cluster = { clusterKey: newClusterKey(), bans: [] as Uint8Array[] };
  const openTickets = () =>
    createJoinTickets(
      { ...cluster, bans: () => cluster.bans, clock, random: systemRandom },
      join(directory, 'join.key'),
    );
  const network = await startNode();
  const seen: Uint8Array[] = [];
  network.handleJoins(async (request) => {
    seen.push(request.ticket);
    return await openTickets().redeem(request); // rereads the key, as after a restart
  });
  const [address = ''] = network.addresses();
  const issue = (role: Role = 'node') => openTickets().issue(role, clock.wallMs() + 1000);
  const verdictOf = async (ticket: Uint8Array, peer = newHost.identity.peerId) =>
    (await openTickets().redeem({ ...newHost, ticket, peer, address })).verdict;
  return { directory, cluster, clock, network, address, seen, issue, verdictOf, revoke: () => openTickets().revoke() };
}

const redeem = (address: string, ticket: Uint8Array) =>
  redeemTicket({ addresses: ['/ip4/127.0.0.1/tcp/1', address], ticket }, newHost, {
    clock: systemClock,
    timeoutMs: 60_000,
  });

test('exchanges a node ticket for a certificate, but not the cluster key, until the ticket expires', async () => {
  const { address, cluster, clock, issue } = await startSeeder();
  const ticket = await issue();
  await clock.advance(999);
  const { certificate = new Uint8Array(), clusterKey } = await redeem(address, ticket);
  const expected = { peer: newHost.identity.peerId, role: 'node', name: 'compute-7', zone: 'rack-1' };
  expect(openCertificate(certificate, cluster.clusterKey.publicKey)).toMatchObject(expected);
  expect(clusterKey).toBeUndefined();
  await clock.advance(1);
  await expect(redeem(address, ticket)).rejects.toThrow('the join token has expired');
});

test('exchanges a seeder ticket for the cluster key', async () => {
  const { address, cluster, issue } = await startSeeder();
  expect((await redeem(address, await issue('seeder'))).clusterKey).toBe(cluster.clusterKey.reveal());
});

test('gives the cluster key to exactly one of many hosts that present a seeder ticket concurrently', async () => {
  const { issue, verdictOf } = await startSeeder();
  const [ticket, other] = [await issue('seeder'), await issue('seeder')];
  const hosts = await Promise.all(Array.from({ length: 20 }, () => createIdentity(systemRandom)));
  const verdicts = await Promise.all(hosts.map(({ peerId }) => verdictOf(ticket, peerId)));
  expect(verdicts.filter((verdict) => verdict === 'accepted')).toHaveLength(1);
  expect([await verdictOf(ticket), await verdictOf(other)]).toEqual(['used', 'accepted']);
});

test('lets a joining seeder try several addresses at once, and retry after a lost response', async () => {
  const { issue, verdictOf } = await startSeeder();
  const ticket = await issue('seeder');
  const verdicts = await Promise.all([verdictOf(ticket), verdictOf(ticket)]);
  expect([...verdicts, await verdictOf(ticket)]).toEqual(['accepted', 'accepted', 'accepted']);
});

test('rejects a seeder ticket at another seeder of the same cluster', async () => {
  const [first, second] = [await startSeeder(), await startSeeder()];
  second.cluster.clusterKey = first.cluster.clusterKey;
  await second.issue('seeder');
  expect(await second.verdictOf(await first.issue('seeder'))).toBe('revoked');
});

test('forgets expired seeder tickets, and rejects a ticket whose record is lost', async () => {
  const { directory, clock, issue, verdictOf } = await startSeeder();
  const list = join(directory, 'join.key.tickets');
  const expired = await issue('seeder');
  await clock.advance(1000);
  const used = await issue('seeder');
  expect([await verdictOf(expired), await verdictOf(used)]).toEqual(['expired', 'accepted']);
  expect(await readdir(list)).toHaveLength(1);
  await rm(list, { recursive: true });
  expect(await verdictOf(used)).toBe('revoked');
});

test.each(roles)('keeps a revoked %s ticket invalid after the seeder issues new tickets', async (role) => {
  const { address, revoke, issue, verdictOf } = await startSeeder();
  const old = await issue(role);
  await revoke();
  await expect(redeem(address, old)).rejects.toThrow('the join token was revoked');
  expect([await verdictOf(await issue(role)), await verdictOf(old)]).toEqual(['accepted', 'revoked']);
});

test.each(roles)('invalidates %s tickets when a ban is added or the cluster key changes', async (role) => {
  const { cluster, issue, verdictOf } = await startSeeder();
  for (const change of [() => cluster.bans.push(Uint8Array.of(1)), () => (cluster.clusterKey = newClusterKey())]) {
    const ticket = await issue(role);
    expect(await verdictOf(ticket)).toBe('accepted');
    change();
    expect(await verdictOf(ticket)).toBe('revoked');
  }
});

test.each(roles)('rejects a %s ticket with any modified byte or length, including its terms', async (role) => {
  const { verdictOf, issue } = await startSeeder();
  const ticket = Uint8Array.from(await issue(role));
  for (const [at, byte] of ticket.entries())
    for (const forged of [ticket.with(at, byte ^ 1), ticket.subarray(0, at), Uint8Array.of(...ticket, byte)])
      expect(await verdictOf(forged)).toMatch(role === 'node' ? 'revoked' : /revoked|expired/);
});

test("does not reveal the ticket to a different host at the seeder's address", async () => {
  const [seeder, other] = [await startSeeder(), await startSeeder()];
  const address = other.address.replace(other.network.peerId, seeder.network.peerId);
  await expect(redeem(address, await seeder.issue())).rejects.toMatchObject({ code: 'SWARM_BAD_ADDRESS' });
  expect(other.seen).toEqual([]);
});

/** Tries to open a stream after the join handshake. Sends `before` unencrypted, followed by an invalid ticket. */
async function dialWithoutCertificate(address: string, before: Uint8Array): Promise<void> {
  const protocol = '/quarry/join/2';
  const encrypter = (components: NoiseComponents) => {
    const plain = noise({ prologueBytes: Buffer.from(protocol) })(components);
    const secureOutbound: typeof plain.secureOutbound = async (socket, options) => {
      const secured = await plain.secureOutbound(socket, options);
      socket.send(before);
      const frames = openHandshakeFrames(secured.connection);
      await frames.write(joinRequest.encode({ ticket: new Uint8Array(3), name: '', zone: '' }));
      await Promise.race([frames.read(), once(socket, 'close')]);
      return secured;
    };
    return { protocol, secureOutbound, secureInbound: plain.secureInbound.bind(plain) };
  };
  const outsider = await createLibp2p({
    transports: [tcp()],
    connectionEncrypters: [encrypter],
    streamMuxers: [yamux()],
  });
  onTestFinished(async () => await outsider.stop());
  await outsider.dialProtocol(multiaddr(address), CALL_PROTOCOL);
}

/** An empty Noise message is two zero bytes. */
const emptyMessages = (count: number): Uint8Array => new Uint8Array(2 * count);

test('does not let a modified client turn the join handshake into a regular connection', async () => {
  const { address, network, seen } = await startSeeder();
  const connected: string[] = [];
  network.listen({ peerConnected: (peer) => void connected.push(peer) });
  await expect(dialWithoutCertificate(address, emptyMessages(1))).rejects.toThrow();
  expect({ requested: seen.length, connected }).toEqual({ requested: 1, connected: [] });
});

test('disconnects an unauthenticated peer that sends more data than joining requires', async () => {
  const { address, seen } = await startSeeder();
  await expect(dialWithoutCertificate(address, emptyMessages(2000))).rejects.toThrow();
  expect(seen).toEqual([]);
});
