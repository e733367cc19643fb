// Attacks that a single compromised host can use to delay other hosts' downloads. The attacker has one certificate, and
// any number of connections, addresses and uncertified keys. Each attack continues until the signal is aborted.
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { chunkOffset, segmentCount } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { certify, createIdentity, parseAddress } from '@quarry/network';
import type { Credentials } from '@quarry/network';
import type { Member } from '@quarry/rig';
import { systemRandom } from '@quarry/runtime';
import { segmentChannel } from '@quarry/tracker/decisions';
import { openUnnamedStream, startRawNode } from '../../../packages/network/test/nodes.ts';
import { PRIORITIZE } from '../../../packages/transfer/src/blocks.ts';
import { connectRaw, encodeRequest } from '../../../packages/transfer/test/support/raw-peer.ts';
import { readPublicMetadata, noUpdate, range } from './attacked-cluster.ts';
import type { AttackedCluster, GlanceImage } from './attacked-cluster.ts';
import { floods, needOf, pretendToRead, serveAt } from './hostile-acts.ts';
import type { HostileOptions } from './hostile-host.ts';

export interface AttackContext {
  readonly world: AttackedCluster;
  /** The seeder and the honest nodes. */
  readonly daemons: readonly Member[];
  /** An image that all daemons have cached. */
  readonly cached: GlanceImage;
  /** The image that the nodes are about to download. */
  readonly wanted: GlanceImage;
  /** Link speed of an honest host. */
  readonly bytesPerSecond: number;
  readonly signal: AbortSignal;
}

/**
 * Resolves once the attack is running. The returned function counts the attacker's actions that have reached a daemon.
 */
export type Attack = (context: AttackContext) => Promise<() => number>;

const RETRY_MS = 20;

export const attacks: Readonly<Record<string, Attack>> = {
  async 'reads from all hosts over many connections, and marks every request as urgent'(context) {
    const { host, ports, pack, descriptor } = await spy(context, context.cached);
    const responseBytes = chunkOffset(descriptor, 8);
    let reads = 0;
    for (const port of ports)
      repeat(context, 12, async () => {
        const { socket, read } = await connectRaw(host.credentials, port);
        while (!socket.destroyed && !context.signal.aborted) {
          socket.write(encodeRequest({ pack, isUrgent: true }));
          reads += Number((await read(responseBytes)).length > 0);
        }
        socket.destroy();
      });
    return () => reads;
  },

  async 'floods all hosts with tiny requests for packs that they do not have'(context) {
    const { host, ports } = await spy(context, context.cached);
    let responses = 0;
    for (const port of ports)
      repeat(context, 12, async () => {
        const { socket, read } = await connectRaw(host.credentials, port);
        const pack = randomBytes(32).toString('hex') as PackId;
        for (let round = 0; round < 1000 && !context.signal.aborted && !socket.destroyed; round += 1) {
          socket.write(encodeRequest({ pack, skipsMissing: true }));
          responses += Number((await read(4)).length > 0);
        }
        for (let piece = 0; piece < 100_000 && !socket.destroyed; piece += 1)
          await new Promise((resolve) => socket.write(PRIORITIZE, resolve));
        socket.destroy();
      });
    return () => responses;
  },

  'advertises the image, sends nothing, and reconnects from a new address': (context) => offer(context, 0, 2000),
  'advertises the image, and sends at a tenth of the link speed': (context) =>
    offer(context, context.bytesPerSecond / 10),
  'advertises the image, and sends at a third of the link speed': (context) =>
    offer(context, context.bytesPerSecond / 3),

  async "accepts the tracker's assignments for the image, and never forwards any data"(context) {
    const { credentials, pack, segments } = await spyAndLeave(context);
    let streams = 0;
    inSessions(context, { credentials }, 3000, (host) => {
      const running = pretendToRead(host, (ms) => Math.min(999, ms / 4));
      host.every(200, () => (streams += running.size));
      host.update(segmentChannel, { ...noUpdate, needs: [needOf(pack, segments)] });
    });
    return () => streams;
  },

  async 'floods the tracker, and reconnects from a new address'(context) {
    const { credentials } = await spyAndLeave(context);
    const kinds = Object.values(floods);
    let sent = 0;
    inSessions(context, { credentials }, 3000, (host) => host.every(200, () => kinds[sent++ % kinds.length]?.(host)));
    return () => sent;
  },

  async 'starts handshakes on all ports, from constantly changing addresses and with new keys'(context) {
    const { host, ports } = await spy(context, context.cached);
    const invented = await inventCredentials(host.credentials);
    const openings = [
      ...context.daemons.map(({ address }) => ({ port: Number(address.split('/')[4]), bytes: noiseOpening() })),
      ...(await Promise.all(ports.map((port) => recordTlsOpening(host.credentials, port)))),
      ...(await Promise.all(ports.map((port) => recordTlsOpening(invented, port)))),
    ];
    let responses = 0;
    for (const { port, bytes } of openings)
      repeat(context, 300, async () => {
        const socket = connect({ host: '127.0.0.1', port, localAddress: newAddress() });
        const timer = setTimeout(() => socket.destroy(), 5000);
        socket.on('error', () => {}).write(bytes);
        // Ignore libp2p's short first response, which only confirms the protocol.
        socket.on('data', () => socket.bytesRead > 64 && ((responses += 1), socket.resetAndDestroy()));
        await new Promise((resolve) => socket.once('close', resolve));
        clearTimeout(timer);
      });
    return () => responses;
  },

  async 'endlessly proposes unknown protocols, before and after its handshakes'(context) {
    const { credentials } = await spyAndLeave(context);
    const { libp2p } = await startRawNode(credentials);
    const offers = Buffer.from(`\u0013/multistream/1.0.0\n${'\u0002a\n'.repeat(80_000)}`);
    let streams = 0;
    for (const { address } of context.daemons) {
      repeat(context, 4, async () => {
        const socket = connect({ host: '127.0.0.1', port: Number(address.split('/')[4]), localAddress: newAddress() });
        socket.on('error', () => {}).write(offers);
        await sleep(500);
        socket.destroy();
      });
      repeat(context, 8, async () => {
        const connection = await libp2p.dial(parseAddress(address), { force: true });
        (await openUnnamedStream(connection)).send(offers);
        streams += 1;
        await sleep(2000);
        connection.abort(new Error('reconnecting'));
      });
    }
    return () => streams;
  },
};

/** Runs `width` concurrent loops until the attack is aborted. */
function repeat({ signal }: AttackContext, width: number, act: () => Promise<unknown>): void {
  const loop = async (): Promise<void> => {
    while (!signal.aborted) await act().catch(() => sleep(RETRY_MS)); // the daemons reject many attempts
  };
  for (const _ of range(width)) void loop();
}

const newAddress = (): string => `127.${[...randomBytes(3)].map((byte) => 1 + (byte % 254)).join('.')}`;

/** Rejoins the tracker from a new address whenever a session closes or has lasted `lifetimeMs`. */
function inSessions(
  context: AttackContext,
  options: HostileOptions,
  lifetimeMs: number,
  act: (host: Awaited<ReturnType<AttackedCluster['hostile']['join']>>) => void,
): void {
  repeat(context, 1, async () => {
    const host = await context.world.hostile.join(context.world.seeder, { ...options, address: newAddress() });
    act(host);
    await Promise.race([host.closed, sleep(lifetimeMs, undefined, { ref: false })]);
    await host.network.close();
  });
}

async function offer(context: AttackContext, bytesPerSecond: number, lifetimeMs = 2 ** 30): ReturnType<Attack> {
  const { credentials, pack, descriptor, segments } = await spyAndLeave(context);
  const { serve, sent } = serveAt(bytesPerSecond, descriptor, context.wanted.bytes);
  const joined = Promise.withResolvers<void>();
  inSessions(context, { credentials, serve }, lifetimeMs, (host) => {
    host.update(segmentChannel, { ...noUpdate, holdings: [{ pack, whole: segments, partial: [] }] });
    joined.resolve();
  });
  await joined.promise;
  return () => sent.requests;
}

/** Collects what every host is allowed to know: the chunks of a public image, and the data ports of all hosts. */
async function spy({ world, daemons }: AttackContext, image: GlanceImage) {
  const host = await world.hostile.join(world.seeder);
  const { pack, descriptor } = await readPublicMetadata(host, world.seeder, image);
  const portOf = (id: string): number => Number(host.members.get(id)?.dataAddresses[0]?.split(':').at(-1));
  const ports = daemons.map(({ id }) => ({ peer: id as PeerId, port: portOf(id) }));
  return { host, ports, pack, descriptor, segments: range(segmentCount(descriptor.chunkCount)) };
}

async function spyAndLeave(context: AttackContext) {
  const { host, ...known } = await spy(context, context.wanted);
  await host.network.close();
  return { ...known, credentials: host.credentials };
}

async function inventCredentials({ certificate, cluster }: Credentials): Promise<Credentials> {
  const identity = await createIdentity(systemRandom);
  return { ...(await certify(identity, certificate, identity)), cluster };
}

/**
 * Returns the bytes that select Noise and start its handshake. Responding costs the listener two key agreements and a
 * signature.
 */
function noiseOpening(): Buffer {
  return Buffer.concat([Buffer.from('\u0013/multistream/1.0.0\n\u0007/noise\n\u0000\u0020'), randomBytes(32)]);
}

/** Records the first TLS handshake message for a data port. Replaying the message costs the sender nothing. */
async function recordTlsOpening(own: Credentials, { peer, port }: Parameters<typeof connectRaw>[1]) {
  const recorded = Promise.withResolvers<Buffer>();
  const server = createServer((socket) => socket.once('data', recorded.resolve).once('data', () => socket.destroy()));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  await connectRaw(own, { peer, port: (server.address() as AddressInfo).port }).catch(() => {}); // never completes
  server.close();
  return { port, bytes: await recorded.promise };
}
