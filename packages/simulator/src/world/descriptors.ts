// Before a host can fetch chunks, it needs the manifest and the pack descriptors. The tracker assigns each host an
// earlier requester as its parent, so this metadata spreads through a tree and does not congest the Glance store's
// link.
import type { SimPack } from './sim-packs.ts';
import type { Host } from './world.ts';

/**
 * Tree shape, as in the real tracker: the first ROOTS requesters fetch from a host that already has the descriptor, and
 * each requester is the parent of CHILDREN later ones.
 */
const ROOTS = 24;
const CHILDREN = 8;
/** Message hops for a tracker lookup, a libp2p dial, and the requests for the image record and the manifest. */
const LOOKUP_HOPS = 16;
const LOOKUP_BYTES = 200;
/** Combined size of the libp2p handshake, the image record and the manifest. */
const MANIFEST_BYTES = 4000;
/**
 * If its parent does not respond within this time, a host requests the descriptor from a host that has it. The timeout
 * doubles with each attempt.
 */
const TIMEOUT_MS = 1000;

/** Calls `onDone` asynchronously once the host has the descriptors of all packs, unless its process dies first. */
export function findDescriptors(host: Host, packs: readonly SimPack[], onDone: () => void): void {
  const { wire } = host.world;
  const missing = packs.filter((pack) => !host.cache.descriptors.has(pack));
  if (missing.length === 0) return host.after(0, onDone);
  const tracker = host.client.session?.tracker.host;
  if (tracker?.isAlive) {
    wire.charge(host.endpoint, tracker.endpoint, LOOKUP_BYTES);
    wire.charge(tracker.endpoint, host.endpoint, LOOKUP_BYTES);
  }
  let left = missing.length;
  for (const [at, pack] of missing.entries()) {
    const bytes = pack.descriptorBytes + (at === 0 ? MANIFEST_BYTES : 0);
    const found = (): void => {
      left -= 1;
      if (left === 0) onDone();
    };
    host.after(LOOKUP_HOPS * wire.hopMs(host.endpoint), () => findDescriptor(host, pack, bytes, found));
  }
}

function findDescriptor(host: Host, pack: SimPack, bytes: number, onDone: () => void): void {
  const { wire, requesters, candidates } = host.world;
  const { order, waiting } = requesters.get(pack) ?? { order: [], waiting: new Map<Host, (() => void)[]>() };
  requesters.set(pack, { order, waiting });
  if (host.cache.descriptors.has(pack)) return onDone();
  const running = host.descriptorSearches.get(pack);
  if (running) return void running.push(onDone);
  const callers = [onDone];
  host.descriptorSearches.set(pack, callers);
  const { generation } = host;
  let isDone = false;
  const arrive = (): void => {
    if (isDone || host.generation !== generation) return;
    isDone = true;
    host.cache.descriptors.add(pack);
    for (const respond of waiting.get(host)?.splice(0) ?? []) respond();
    host.descriptorSearches.delete(pack);
    for (const caller of callers) caller();
  };
  const isUsable = (other: Host): boolean => other.isAlive && !wire.isBlocked(other.endpoint, host.endpoint);
  const request = (parent: Host | undefined, timeoutMs: number): void => {
    if (isDone) return;
    const source = parent ?? candidates.find((other) => isUsable(other) && other.cache.descriptors.has(pack));
    // The model assumes that a host can always obtain a signed manifest from some source.
    if (!source || host.cache.descriptors.has(pack)) return arrive();
    const respond = (): void => {
      if (source.isAlive) wire.send(source.endpoint, host.endpoint, bytes, arrive);
    };
    wire.send(host.endpoint, source.endpoint, LOOKUP_BYTES, () => {
      if (source.cache.descriptors.has(pack)) respond();
      else waiting.set(source, [...(waiting.get(source) ?? []), respond]);
    });
    host.after(timeoutMs, () => request(undefined, 2 * timeoutMs));
  };
  const parent = order[Math.floor((order.length - ROOTS) / CHILDREN)];
  order.push(host);
  request(parent?.isAlive && parent !== host ? parent : undefined, TIMEOUT_MS);
}
