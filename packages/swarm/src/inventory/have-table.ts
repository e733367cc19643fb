import type { PackId, PeerId } from '@quarry/content';
import { wantName } from '../protocol/haves-message.ts';
import type { HavesMessage, PackHave } from '../protocol/haves-message.ts';
import { isEmptyPieceSet } from '../protocol/piece-set.ts';
import type { PieceSet } from '../protocol/piece-set.ts';

interface Known {
  set: PieceSet;
  sequence: number;
  reportedAtMs: number;
}

interface Holders {
  /** The same text for all nodes that have the pack, because each message contains its own copy. */
  readonly pack: PackId;
  readonly known: Map<PeerId, Known>;
}

/** A change in what a member has of a pack. `before`: its last report, if there was one. */
export interface HaveNews {
  readonly pack: PackId;
  readonly before: PieceSet | undefined;
}

/**
 * The reports of members. Limited, and in memory only. A host with 100 GB takes 26 KB, so every node can know all
 * others.
 */
export interface HaveTable {
  /** Takes a gossip message or an answer. Returns the packs for which the member now reports something else. */
  update(peer: PeerId, message: HavesMessage, nowMs: number): HaveNews[];
  /**
   * The member to forget because the reports of all members together take too much memory: the one whose reports take
   * most, first of those that are not connected. Undefined: there is enough.
   */
  tooMuch(isConnected: (peer: PeerId) => boolean): PeerId | undefined;
  /** Forgets a member; returns the packs it had. */
  drop(peer: PeerId): PackId[];
  /**
   * Removes reports that were not repeated for `knownMs`, because the last message may have been lost. Reports that a
   * member has nothing of a pack expire after `emptyMs`.
   */
  expire(
    nowMs: number,
    ages: { readonly knownMs: number; readonly emptyMs: number },
  ): { readonly peer: PeerId; readonly pack: PackId }[];
  find(peer: PeerId, pack: PackId): PieceSet | undefined;
  holders(pack: PackId): Iterable<readonly [PeerId, PieceSet]>;
  /** Complete pieces that the selected members have together. */
  wholePieces(pack: PackId, counts: (peer: PeerId) => boolean): PieceSet;
  /** Members that want a pack now. */
  wanters(pack: PackId): PeerId[];
  readonly size: number;
}

export interface HaveTableOptions {
  readonly maxPacksPerPeer: number;
  /** Maximum memory for all reports. Enough for 1,000 hosts with 500 packs each. */
  readonly maxBytes?: number | undefined;
}

const MAX_BYTES = 128 * 1024 * 1024;

/** Estimated memory for a report about a pack, in bytes. */
function bytesOfSet({ partial }: PieceSet): number {
  return 256 + 48 * partial.length;
}

/** Estimated memory for a pack that a member wants, in bytes. */
const WANT_BYTES = 96;

export function createHaveTable({ maxPacksPerPeer, maxBytes = MAX_BYTES }: HaveTableOptions): HaveTable {
  const byPack = new Map<PackId, Holders>();
  const byPeer = new Map<PeerId, Set<PackId>>();
  const wants = new Map<PeerId, { sequence: number; names: ReadonlySet<string> }>();
  const bytesByPeer = new Map<PeerId, number>();
  let totalBytes = 0;
  let size = 0;

  const count = (peer: PeerId, bytes: number): void => {
    const next = (bytesByPeer.get(peer) ?? 0) + bytes;
    totalBytes += bytes;
    if (next === 0) bytesByPeer.delete(peer);
    else bytesByPeer.set(peer, next);
  };
  const remove = (peer: PeerId, pack: PackId): void => {
    const holders = byPack.get(pack);
    const known = holders?.known.get(peer);
    if (!holders || !known) return;
    holders.known.delete(peer);
    count(peer, -bytesOfSet(known.set));
    size -= 1;
    if (holders.known.size === 0) byPack.delete(pack);
    const packs = byPeer.get(peer);
    packs?.delete(pack);
    if (packs?.size === 0) byPeer.delete(peer);
  };
  const put = (peer: PeerId, { pack, set }: PackHave, sequence: number, nowMs: number): HaveNews | undefined => {
    const known = byPack.get(pack)?.known.get(peer);
    if (known) {
      if (sequence < known.sequence) return undefined;
      const news = isSame(known.set, set) ? undefined : { pack, before: known.set };
      count(peer, bytesOfSet(set) - bytesOfSet(known.set));
      // An empty set stays for a while, so that an older message that arrives late does not bring the pack back.
      Object.assign(known, { set, sequence, reportedAtMs: nowMs });
      return news;
    }
    const packs = byPeer.get(peer) ?? new Set<PackId>();
    if (packs.size >= maxPacksPerPeer) return undefined;
    const holders = byPack.get(pack) ?? { pack, known: new Map<PeerId, Known>() };
    byPeer.set(peer, packs.add(holders.pack));
    byPack.set(holders.pack, holders);
    holders.known.set(peer, { set, sequence, reportedAtMs: nowMs });
    count(peer, bytesOfSet(set));
    size += 1;
    return isEmptyPieceSet(set) ? undefined : { pack, before: undefined };
  };

  return {
    update(peer, message, nowMs) {
      const { sequence } = message;
      if (message.wants && sequence >= (wants.get(peer)?.sequence ?? -1)) {
        const names = new Set(message.wants);
        count(peer, WANT_BYTES * (names.size - (wants.get(peer)?.names.size ?? 0)));
        wants.set(peer, { sequence, names });
      }
      return message.packs.flatMap((have) => put(peer, have, sequence, nowMs) ?? []);
    },
    tooMuch(isConnected) {
      if (totalBytes <= maxBytes) return undefined;
      const isMore = (peer: PeerId, than: PeerId): boolean =>
        isConnected(peer) === isConnected(than)
          ? (bytesByPeer.get(peer) ?? 0) > (bytesByPeer.get(than) ?? 0)
          : isConnected(than);
      let worst: PeerId | undefined;
      for (const peer of bytesByPeer.keys()) if (worst === undefined || isMore(peer, worst)) worst = peer;
      return worst;
    },
    drop(peer) {
      count(peer, -WANT_BYTES * (wants.get(peer)?.names.size ?? 0));
      wants.delete(peer);
      const packs = [...(byPeer.get(peer) ?? [])];
      for (const pack of packs) remove(peer, pack);
      return packs;
    },
    expire(nowMs, { knownMs, emptyMs }) {
      const old: { peer: PeerId; pack: PackId }[] = [];
      for (const [pack, holders] of byPack) {
        for (const [peer, { set, reportedAtMs }] of holders.known)
          if (nowMs - reportedAtMs > (isEmptyPieceSet(set) ? emptyMs : knownMs)) old.push({ peer, pack });
      }
      for (const { peer, pack } of old) remove(peer, pack);
      return old;
    },
    find: (peer, pack) => byPack.get(pack)?.known.get(peer)?.set,
    *holders(pack) {
      for (const [peer, { set }] of byPack.get(pack)?.known ?? []) if (!isEmptyPieceSet(set)) yield [peer, set];
    },
    wholePieces(pack, counts) {
      const whole = new Uint8Array(32);
      for (const [peer, { set }] of byPack.get(pack)?.known ?? []) {
        if (!counts(peer)) continue;
        for (const [i, byte] of set.whole.entries()) whole[i] = (whole[i] ?? 0) | byte;
      }
      return { whole, partial: [] };
    },
    wanters(pack) {
      const name = wantName(pack);
      return [...wants].filter(([, { names }]) => names.has(name)).map(([peer]) => peer);
    },
    get size() {
      return size;
    },
  };
}

function isSame(a: PieceSet, b: PieceSet): boolean {
  if (Buffer.compare(a.whole, b.whole) !== 0 || a.partial.length !== b.partial.length) return false;
  return a.partial.every(({ piece, mask }, i) => b.partial[i]?.piece === piece && b.partial[i]?.mask === mask);
}
