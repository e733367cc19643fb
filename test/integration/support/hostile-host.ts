// A compromised compute host. It has a valid certificate, implements all protocols, and sends whatever the test
// specifies.
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { PeerId } from '@quarry/content';
import { certify, createIdentity, createLibp2pNetwork, loadClusterKey } from '@quarry/network';
import type { ClusterKey, Credentials, MessageStream } from '@quarry/network';
import { startSmallSite, type SeederOptions } from '@quarry/rig';
import { silentLogger, systemClock as clock, systemRandom as random } from '@quarry/runtime';
import type { Channel, Member, Role } from '@quarry/tracker';
import { blobRequest } from '../../../packages/download/src/images/blob-messages.ts';
import type { BlobRequest } from '../../../packages/download/src/images/blob-messages.ts';
import * as tracker from '../../../packages/tracker/src/stream-messages.ts';
import { LENGTH_BYTES } from '../../../packages/transfer/src/blocks.ts';
import { chunkRequest, SEGMENT_PROTOCOL } from '../../../packages/transfer/src/segment-messages.ts';
import type { ChunkRequest } from '../../../packages/transfer/src/segment-messages.ts';
import { connectRaw, serveRaw } from '../../../packages/transfer/test/support/raw-peer.ts';
import type { Daemon } from './daemon-steps.ts';
import { startSmallGlance, type GlanceImage } from './small-glance.ts';

interface HostileOptions {
  /** Defaults to a new host that has joined as a node. */
  readonly credentials?: Credentials;
  /** The loopback address that the host connects from. */
  readonly address?: string;
  /** The role that the host claims. */
  readonly role?: Role;
  /** Handles requests on the host's data port. By default, the host never responds. */
  readonly serve?: (request: ChunkRequest, socket: Duplex) => unknown;
  /** New identities are generated until one passes this check. */
  readonly isGoodId?: (peer: PeerId) => boolean;
}

export type JoinedHost = Awaited<ReturnType<AttackedSite['hostile']['join']>>;
export type HostileHost = Awaited<ReturnType<typeof startIdentity>>;
/** One end of a stream between a host and a tracker. Heartbeats are sent automatically. */
export type Session = ReturnType<typeof sessionOn>;

export type AttackedSite = Awaited<ReturnType<typeof startAttackedSite>>;

/** Adds a compromised machine to a site. Glance has all `images`, and the seeder reads those in `seeded`. */
export async function startAttackedSite(
  images: readonly GlanceImage[],
  { seeded = images, flags = [], ...options }: SeederOptions & { readonly seeded?: readonly GlanceImage[] } = {},
) {
  const seeder = { ...options, images: seeded.map(({ id }) => id), flags: ['--raw-images', 'false', ...flags] };
  const site = await startSmallSite(await startSmallGlance(images), { seeder });
  const clusterKey = (await loadClusterKey(site.cluster.keyFile)) as ClusterKey;
  const hostile = createHostileMachine(clusterKey);
  site.cluster.lifecycle.onClose('the compromised machine', async () => void (await hostile.close()));
  return { ...site, clusterKey, hostile };
}

/**
 * Creates a factory for compromised hosts. The cluster key is used only to issue the certificates that the hosts
 * received before they were compromised.
 */
function createHostileMachine(clusterKey: ClusterKey) {
  const closers: (() => unknown)[] = [];
  const start = (options: HostileOptions = {}) => startIdentity(clusterKey, options, (close) => closers.push(close));
  return {
    start,
    /** Starts a host and opens a session with the daemon's tracker. */
    async join(daemon: Daemon, options?: HostileOptions) {
      const host = await start(options);
      return { ...host, ...(await host.join(daemon)) };
    },
    close: () => Promise.all(closers.splice(0).map((close) => close())),
  };
}

async function startIdentity(clusterKey: ClusterKey, options: HostileOptions, onClose: (close: () => unknown) => void) {
  const { role = 'node', serve = () => {}, isGoodId = () => true } = options;
  let identity = options.credentials?.identity ?? (await createIdentity(random));
  while (!isGoodId(identity.peerId)) identity = await createIdentity(random);
  const peer = identity.peerId;
  const keys =
    options.credentials ?? (await certify(identity, { role: 'node', name: 'hostile', zone: '' }, clusterKey));
  const listen = ['/ip4/127.0.0.1/tcp/0'];
  const network = await createLibp2pNetwork(
    { ...keys, clock, random, logger: silentLogger },
    { listen, dialTimeoutMs: 60_000 },
  );
  const dataRequests: ChunkRequest[] = [];
  const onRequest = (request: ChunkRequest, socket: Duplex): unknown =>
    dataRequests.push(request) && serve(request, socket);
  const data = await serveRaw(keys, onRequest);
  // Peers fall back to libp2p if the data port responds slowly, as it can on a busy machine.
  network.handleBytes(SEGMENT_PROTOCOL, (_, stream) =>
    stream.on('data', (bytes: Buffer) => {
      if (bytes.length === LENGTH_BYTES + 1)
        stream.destroy(); // a probe
      else onRequest(chunkRequest.decode(bytes.subarray(LENGTH_BYTES)), stream);
    }),
  );
  onClose(() => Promise.all([network.close(), data.close()]));
  const member = memberOf(peer, { role, addresses: network.addresses(), dataAddresses: data.source.dataAddresses });

  const dial = async (daemon: Daemon): Promise<PeerId> => {
    if (network.peers().includes(daemon.id as PeerId)) return daemon.id as PeerId;
    const port = await relayTo(Number(daemon.address.split('/')[4]), options.address ?? '127.0.0.1', onClose);
    return await network.dialAddress(`/ip4/127.0.0.1/tcp/${port}/p2p/${daemon.id}`);
  };
  const call = async (daemon: Daemon, name: string, request: Uint8Array): Promise<Uint8Array> =>
    await network.call(await dial(daemon), name, request, { maxBytes: 2 ** 26 });
  return {
    peer,
    identity,
    credentials: keys,
    network,
    member,
    dial,
    call,
    dataRequests,
    sendQuery: (daemon: Daemon, name: string, request: BlobRequest) =>
      call(daemon, `images/${name}`, blobRequest.encode(request)),
    answer: (name: string, answer: (request: BlobRequest) => Uint8Array): void =>
      void network.handle(`images/${name}`, { maxRequestBytes: 1024 }, async ({ bytes }) =>
        answer(blobRequest.decode(bytes)),
      ),
    connectData: ({ peer: server, dataAddresses }: Pick<Member, 'peer' | 'dataAddresses'>) =>
      connectRaw(keys, { peer: server, port: Number(dataAddresses[0]?.split(':').at(-1)) }),
    /** Opens a tracker session. Resolves once the tracker has sent its member list or closed the session. */
    async join(daemon: Daemon) {
      const stream = await network.openMessages(await dial(daemon), tracker.TRACKER_PROTOCOL, tracker.streamLimits);
      const session = sessionOn(stream);
      const [members, ready] = [new Map<string, Member>(), Promise.withResolvers<void>()];
      const echoes = new Map<string, () => void>();
      session.onNotice(tracker.memberChannel, ({ joined, isComplete }) => {
        if (joined) members.set(joined.peer, joined);
        if (joined?.peer === peer) echoes.get(joined.version)?.();
        if (isComplete) ready.resolve();
      });
      session.update(tracker.memberChannel, { member });
      await Promise.race([ready.promise, session.closed]);
      /** Resolves once the tracker has processed all earlier updates, or has closed the session. */
      const sync = (): Promise<void> => {
        const version = `0.${echoes.size}`;
        const echoed = new Promise<void>((resolve) => echoes.set(version, resolve));
        session.update(tracker.memberChannel, { member: { ...member, version } });
        return Promise.race([echoed, session.closed]);
      };
      return { ...session, members, sync };
    },
    /** Accepts every host that chooses this host as its tracker. `onReady` is called after the member list is sent. */
    beTracker(onReady: (session: Session) => void, members: readonly Member[] = []): void {
      const description = tracker.descriptionMessage.encode({ member, tracker: member });
      network.handle(tracker.DESCRIBE_CALL, { maxRequestBytes: 1024 }, async () => description);
      network.handleMessages(tracker.TRACKER_PROTOCOL, tracker.streamLimits, (_, stream) => {
        const session = sessionOn(stream);
        const none = { joined: undefined, left: undefined, absent: undefined, isComplete: false };
        const notices = [member, ...members].map((joined) => ({ ...none, joined }));
        session.onUpdate(tracker.memberChannel, () => {
          session.onUpdate(tracker.memberChannel, () => {});
          session.notify(tracker.memberChannel, ...notices, { ...none, isComplete: true });
          onReady(session);
        });
      });
    },
  };
}

export function memberOf(peer: string, claims: Partial<Member> = {}): Member {
  const place = { host: 'hostile', zone: '', addresses: [], dataAddresses: [] };
  return { peer: peer as PeerId, role: 'node', version: '0', ...place, ...claims };
}

function sessionOn(stream: MessageStream) {
  const listeners = new Map<number, (body: Uint8Array) => void>();
  const closed = Promise.withResolvers<void>();
  let isOpen = true;
  const send = (channel: number, bodies: readonly Uint8Array[]): void =>
    stream.send(tracker.batchMessage.encode({ parts: bodies.map((body) => ({ channel, body })) }));
  /** Repeats the action until the session closes. */
  const every = (ms: number, act: () => void): void => {
    const timer = setInterval(act, ms);
    void closed.promise.then(() => clearInterval(timer));
  };
  every(tracker.TICK_MS, () => send(0, []));
  stream.listen({
    onMessage(bytes) {
      for (const { channel, body } of tracker.batchMessage.decode(bytes).parts) listeners.get(channel)?.(body);
    },
    onClose() {
      isOpen = false;
      closed.resolve();
    },
  });
  return {
    every,
    closed: closed.promise,
    isOpen: (): boolean => isOpen,
    update: <U, N>({ number, update }: Channel<U, N>, ...all: NoInfer<U>[]): void =>
      send(
        number,
        all.map((one) => update.encode(one)),
      ),
    notify: <U, N>({ number, notice }: Channel<U, N>, ...all: NoInfer<N>[]): void =>
      send(
        number,
        all.map((one) => notice.encode(one)),
      ),
    onUpdate: <U, N>({ number, update }: Channel<U, N>, listener: (update: U) => void): void =>
      void listeners.set(number, (body) => listener(update.decode(body))),
    onNotice: <U, N>({ number, notice }: Channel<U, N>, listener: (notice: N) => void): void =>
      void listeners.set(number, (body) => listener(notice.decode(body))),
  };
}

/**
 * Starts a TCP relay that connects from `localAddress`, because libp2p cannot choose its source address. Resolves to
 * the relay's port.
 */
async function relayTo(port: number, localAddress: string, onClose: (close: () => unknown) => void): Promise<number> {
  const sockets = new Set<Socket>();
  const server = createServer({ noDelay: true }, (local) => {
    const remote = connect({ host: '127.0.0.1', port, localAddress, noDelay: true });
    for (const [from, to] of [[local, remote] as const, [remote, local] as const]) {
      sockets.add(from.on('error', () => {}).on('close', () => to.destroy()));
      from.pipe(to);
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onClose(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  return (server.address() as AddressInfo).port;
}
