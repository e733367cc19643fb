// Before a host can fetch, it needs the manifest and the descriptors of the packs. The tracker names an earlier
// requester as the parent of each host, so that they spread in a tree and do not load the link of the image store.
import type { SimPack } from './sim-packs.ts';
import type { Host } from './world.ts';

/** As in the tracker: the first requesters use a holder, and each requester is the parent of some later ones. */
const ROOTS = 24;
const CHILDREN = 8;
/** A lookup at the tracker, a dial of libp2p, and the calls for the record and the manifest. */
const LOOKUP_HOPS = 16;
const LOOKUP_BYTES = 200;
/** The handshake of libp2p, the record and the manifest. */
const MANIFEST_BYTES = 4000;
/** After this time a host asks a holder instead of its parent. The time doubles for each further attempt. */
const TIMEOUT_MS = 1000;

/** Calls `onDone` later, when the host has all descriptors. It is not called if the process dies. */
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
  const { life } = host;
  let isDone = false;
  const arrive = (): void => {
    if (isDone || host.life !== life) return;
    isDone = true;
    host.cache.descriptors.add(pack);
    for (const answer of waiting.get(host)?.splice(0) ?? []) answer();
    host.descriptorSearches.delete(pack);
    for (const caller of callers) caller();
  };
  const isUsable = (other: Host): boolean => other.isAlive && !wire.isBlocked(other.endpoint, host.endpoint);
  const request = (parent: Host | undefined, timeoutMs: number): void => {
    if (isDone) return;
    const source = parent ?? candidates.find((other) => isUsable(other) && other.cache.descriptors.has(pack));
    // The model assumes that a host can always get a signed manifest from somewhere.
    if (!source || host.cache.descriptors.has(pack)) return arrive();
    const answer = (): void => {
      if (source.isAlive) wire.send(source.endpoint, host.endpoint, bytes, arrive);
    };
    wire.send(host.endpoint, source.endpoint, LOOKUP_BYTES, () => {
      if (source.cache.descriptors.has(pack)) answer();
      else waiting.set(source, [...(waiting.get(source) ?? []), answer]);
    });
    host.after(timeoutMs, () => request(undefined, 2 * timeoutMs));
  };
  const parent = order[Math.floor((order.length - ROOTS) / CHILDREN)];
  order.push(host);
  request(parent?.isAlive && parent !== host ? parent : undefined, TIMEOUT_MS);
}
