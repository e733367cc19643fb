// An in-memory `Network` with latency on a virtual clock. Hosts can be killed, silenced and partitioned.
import type { PeerId } from '@quarry/content';
import type { CallHandler, CertifiedFacts, MessageStream, Network, PeerEvents } from '@quarry/network';
import { SwarmError } from '@quarry/network/messages';
import type { Clock } from '@quarry/runtime';

const LATENCY_MS = 0.5;
const STALL_MS = 10_000;

interface Host {
  readonly peer: PeerId;
  readonly address: string;
  readonly certificate: CertifiedFacts;
  /** The certificates that other hosts have presented. */
  readonly certificates: Map<PeerId, CertifiedFacts>;
  readonly peers: Set<PeerId>;
  readonly banned: Set<PeerId>;
  readonly listeners: Set<PeerEvents>;
  readonly calls: Map<string, { maxRequestBytes: number; handler: CallHandler }>;
  readonly protocols: Map<string, (peer: PeerId, stream: MessageStream) => void>;
  readonly streams: Set<{ readonly other: PeerId; close(): void }>;
}

export interface MemoryNetworks {
  add(peer: PeerId, certificate?: CertifiedFacts): Network;
  /** If this returns true for two hosts, all data between them is silently dropped. */
  isPartitioned: (a: PeerId, b: PeerId) => boolean;
  /** Called with everything that a host sends. */
  onSend: (from: PeerId, to: PeerId, bytes: Uint8Array) => void;
  dials: number;
}

export function createMemoryNetworks(clock: Clock): MemoryNetworks {
  const hosts = new Map<PeerId, Host>();
  const unreachable = (peer: PeerId): Error => new SwarmError('SWARM_UNREACHABLE', `cannot reach ${peer}`);
  const travel = async (from: Host, to: PeerId, signal: AbortSignal | undefined): Promise<Host> => {
    await clock.sleep(LATENCY_MS, { signal });
    if (networks.isPartitioned(from.peer, to)) {
      await clock.sleep(STALL_MS, { signal });
      throw new SwarmError('SWARM_STALLED', `${to} is not responding`);
    }
    const host = hosts.get(to);
    if (!host || hosts.get(from.peer) !== from || host.banned.has(from.peer) || from.banned.has(to))
      throw unreachable(to);
    return host;
  };
  const reach = async (from: Host, to: PeerId, signal: AbortSignal | undefined): Promise<Host> => {
    if (to === from.peer) return from;
    if (!from.peers.has(to)) throw unreachable(to);
    return await travel(from, to, signal);
  };
  const disconnect = (a: Host, peer: PeerId): void => {
    const b = hosts.get(peer);
    for (const [host, other] of [[a, peer], ...(b ? [[b, a.peer] as const] : [])] as const) {
      if (!host.peers.delete(other)) continue;
      for (const stream of host.streams) if (stream.other === other) stream.close();
      for (const events of host.listeners) events.peerDisconnected?.(other);
    }
  };
  const streamPair = (a: Host, b: Host): readonly [MessageStream, MessageStream] => {
    type Events = Parameters<MessageStream['listen']>[0];
    const ends = [a, b].map((host) => ({ host, isOpen: true, events: Promise.withResolvers<Events>() }));
    const [first, second] = ends.map((own, at) => {
      const other = ends[1 - at] as typeof own;
      const later = (act: (events: Events) => void): void =>
        void (
          networks.isPartitioned(a.peer, b.peer) || clock.after(LATENCY_MS, () => void other.events.promise.then(act))
        );
      const end = (side: typeof own): void => {
        if (side.isOpen) void side.events.promise.then((events) => events.onClose());
        side.isOpen = false;
      };
      const close = (): void => {
        own.host.streams.delete(entry);
        end(own);
        later(() => end(other));
      };
      const entry = { other: other.host.peer, close };
      own.host.streams.add(entry);
      const send = (bytes: Uint8Array): void => {
        if (!own.isOpen) return;
        networks.onSend(own.host.peer, other.host.peer, bytes);
        later((events) => void (other.isOpen && events.onMessage(bytes)));
      };
      return { send, listen: (events: Events) => own.events.resolve(events), close };
    });
    return [first as MessageStream, second as MessageStream];
  };

  const networkOf = (host: Host): Network => ({
    peerId: host.peer,
    addresses: () => [`/ip4/${host.address}/tcp/4747`],
    peers: () => [...host.peers],
    listen: (events) => (host.listeners.add(events), () => void host.listeners.delete(events)),
    certificateOf: (peer) => (peer === host.peer ? host.certificate : host.certificates.get(peer)),
    hostOf: (peer) => (host.peers.has(peer) ? hosts.get(peer)?.address : undefined),
    async dial(peer, _, { signal } = {}) {
      if (peer === host.peer || host.peers.has(peer)) return;
      const other = await travel(host, peer, signal);
      if (host.peers.has(peer)) return;
      networks.dials += 1;
      host.certificates.set(peer, other.certificate);
      other.certificates.set(host.peer, host.certificate);
      host.peers.add(peer);
      other.peers.add(host.peer);
      for (const events of other.listeners) events.peerConnected?.(host.peer);
      for (const events of host.listeners) events.peerConnected?.(peer);
    },
    async call(peer, name, bytes, { signal = new AbortController().signal, maxBytes }) {
      const call = (await reach(host, peer, signal)).calls.get(name);
      if (!call || bytes.length > call.maxRequestBytes)
        throw new SwarmError('SWARM_REFUSED', `${peer} refused the call ${name}`);
      networks.onSend(host.peer, peer, bytes);
      const aborted = new Promise<never>((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
      const answering = call.handler({ peer: host.peer, bytes, signal }).catch((error: unknown) => {
        throw error instanceof SwarmError && error.code === 'SWARM_REFUSED' ? error : unreachable(peer);
      });
      const answer = await Promise.race([answering, aborted]);
      networks.onSend(peer, host.peer, answer);
      await reach(host, peer, signal);
      if (answer.length > maxBytes) throw new SwarmError('SWARM_TOO_LARGE', `the response from ${peer} is too large`);
      return answer;
    },
    handle: (name, options, handler) => (
      host.calls.set(name, { ...options, handler }), () => void host.calls.delete(name)
    ),
    async openMessages(peer, protocol, { signal }) {
      const other = await reach(host, peer, signal);
      const handler = other.protocols.get(protocol);
      if (!handler) throw new SwarmError('SWARM_REFUSED', `${peer} refused the protocol ${protocol}`);
      const [ours, theirs] = streamPair(host, other);
      handler(host.peer, theirs);
      return ours;
    },
    handleMessages: (protocol, _, handler) => void host.protocols.set(protocol, handler),
    openBytes: async (peer) => Promise.reject(unreachable(peer)),
    handleBytes() {},
    hangUp: (peer) => disconnect(host, peer),
    ban: (peer) => (host.banned.add(peer), disconnect(host, peer)),
    unban: (peer) => void host.banned.delete(peer),
    async close() {
      for (const peer of host.peers) disconnect(host, peer);
      if (hosts.get(host.peer) === host) hosts.delete(host.peer);
    },
  });
  const networks: MemoryNetworks = {
    add(peer, certificate = { role: 'node', name: peer, zone: '' }) {
      const maps = { certificates: new Map(), calls: new Map(), protocols: new Map() };
      const sets = { peers: new Set<PeerId>(), banned: new Set<PeerId>(), listeners: new Set<PeerEvents>() };
      const host: Host = { peer, address: '127.0.0.1', certificate, ...sets, ...maps, streams: new Set() };
      hosts.set(peer, host);
      return networkOf(host);
    },
    isPartitioned: () => false,
    onSend() {},
    dials: 0,
  };
  return networks;
}
