import { addPieceMask, createChunkSet } from '@quarry/content';
import type { PackId, PackStore, ChunkSet, PeerId } from '@quarry/content';
import { decodeHavesAnswer, encodeGetHaves, decodeNeedsAnswer, encodeGetNeeds } from '../protocol/get-haves.ts';
import type { HavesAnswer } from '../protocol/get-haves.ts';
import { emptyPieceSet, masksFrom } from '../protocol/piece-set.ts';
import type { PieceSet } from '../protocol/piece-set.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import type { LinkPace } from '../scheduler/link-pace.ts';
import { bitCount, masksOf, shapeFor } from '../scheduler/piece-masks.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import { requestFrom, decodeOrBan } from '../membership/lookup.ts';
import type { LookupDeps } from '../membership/lookup.ts';
import type { Scope } from '../scope.ts';
import { within } from '../network/deadlines.ts';
import type { Inventory } from './inventory.ts';

/** Time that a fetch waits for the answers. */
const ANSWER_MS = 200;

/**
 * Asks connected peers what they have of some packs. From then on they report changes of these packs. Resolves when all
 * peers have answered, or after 200 ms. Late answers still count.
 */
export async function askForHaves(
  deps: Scope &
    Pick<LookupDeps, 'ban'> & {
      readonly pace: LinkPace;
      readonly onAnswer: (peer: PeerId, answer: HavesAnswer) => void;
    },
  packs: readonly PackId[],
  peers: readonly PeerId[],
  caller: AbortSignal | undefined,
): Promise<void> {
  if (packs.length === 0 || peers.length === 0) return;
  const { network, clock, pace } = deps;
  const signal = caller ? AbortSignal.any([deps.closing, caller]) : deps.closing;
  const askOne = async (peer: PeerId): Promise<void> => {
    for (let from = 0; from < packs.length; from += protocolLimits.maxGetHavesPacks) {
      const asked = packs.slice(from, from + protocolLimits.maxGetHavesPacks);
      const askedAtMs = clock.now();
      const bytes = await network.request(peer, protocols.haves, encodeGetHaves(asked), {
        signal,
        maxBytes: protocolLimits.maxHavesBytes,
      });
      pace.roundTrip(clock.now() - askedAtMs, clock.now());
      const { sequence, packs: reported } = decodeOrBan(deps, peer, bytes, decodeHavesAnswer);
      const named = new Map(reported.map((have) => [have.pack, have]));
      // A missing pack means that the peer has nothing of it, which may be a change.
      deps.onAnswer(peer, { sequence, packs: asked.map((pack) => named.get(pack) ?? { pack, set: emptyPieceSet }) });
    }
  };
  await within(clock, ANSWER_MS, Promise.allSettled(peers.map(askOne)));
  caller?.throwIfAborted();
}

/** A pack of which this node has chunks that no seeder has. */
export interface SolePack {
  readonly pack: PackId;
  readonly chunks: number;
}

/** Asks the seeders which of the chunks of this node they have. */
export async function findSole(
  deps: {
    readonly store: PackStore;
    readonly inventory: Pick<Inventory, 'ask' | 'shownBy'>;
    /** Connected seeders. Reports of other nodes do not count. */
    readonly seeders: readonly PeerId[];
    /** Whether public images count, too. Seeders take them from trusted peers only, and Glance has them. */
    readonly withPublic: boolean;
  },
  { signal }: { readonly signal: AbortSignal },
): Promise<readonly SolePack[]> {
  const { store, inventory } = deps;
  const packs = [...store.inventory()]
    .map(({ pack }) => pack)
    .filter((pack) => deps.withPublic || store.access(pack)?.kind !== 'open');
  for (let at = 0; at < packs.length; at += protocolLimits.maxGetHavesPacks)
    await inventory.ask(packs.slice(at, at + protocolLimits.maxGetHavesPacks), deps.seeders, signal);
  const sole: SolePack[] = [];
  for (const pack of packs) {
    const descriptor = await store.findPack(pack, { signal });
    const present = store.present(pack);
    if (!descriptor || !present) continue;
    const shown = inventory.shownBy(descriptor, (peer) => deps.seeders.includes(peer));
    const chunks = masksOf(present).reduce((sum, mask, piece) => sum + bitCount(mask & ~(shown[piece] ?? 0)), 0);
    if (chunks > 0) sole.push({ pack, chunks });
  }
  return sole;
}

/**
 * Decides when to ask peers again which packs they have, while no peer has reported a missing piece. Peers report
 * changes without being asked, but a message may get lost. Each interval is twice as long as the one before: on slow
 * links pieces are missing for minutes, although no message was lost. Pure: the time is passed in.
 */
export interface PollBackoff {
  isDue(isMissing: boolean, nowMs: number): boolean;
}

/** Maximum interval, in multiples of the first one. */
const MAX_INTERVAL = 12;

export function createPollBackoff({ firstMs }: { readonly firstMs: number }): PollBackoff {
  let sinceMs: number | undefined;
  let intervalMs = firstMs;
  return {
    isDue(isMissing, nowMs) {
      if (!isMissing) sinceMs = undefined;
      else if (sinceMs === undefined) {
        sinceMs = nowMs;
        intervalMs = firstMs;
      } else if (nowMs - sinceMs >= intervalMs) {
        sinceMs = nowMs;
        intervalMs = Math.min(2 * intervalMs, MAX_INTERVAL * firstMs);
        return true;
      }
      return false;
    },
  };
}

/**
 * A pack in a question about holdings. The caller must know its descriptor, because the answer does not contain the
 * number of chunks.
 */
export interface AskedAbout {
  readonly id: PackId;
  readonly chunkCount: number;
}

/**
 * Asks a member which chunks of these packs it has now. Nodes are asked for needs and haves together, as by a seeder
 * that wants to leave: after a question about haves alone, the other node would treat this one as a downloader of the
 * packs, and report every piece to it. Rejects like Network.request. An invalid answer bans the peer.
 */
export async function askHoldings(
  deps: LookupDeps,
  member: { readonly peer: PeerId; readonly role: Role },
  packs: readonly AskedAbout[],
  signal: AbortSignal,
): Promise<ReadonlyMap<PackId, ChunkSet>> {
  const { peer, role } = member;
  const ask = role === 'seeder' ? seederAsk : nodeAsk;
  const held = new Map<PackId, ChunkSet>();
  for (let from = 0; from < packs.length; from += ask.maxPacks) {
    const asked = new Map(packs.slice(from, from + ask.maxPacks).map((pack) => [pack.id, pack.chunkCount]));
    const bytes = await requestFrom(deps, peer, ask.protocol, ask.encode([...asked.keys()]), {
      signal,
      maxBytes: ask.maxBytes,
    });
    for (const { pack, set } of decodeOrBan(deps, peer, bytes, ask.decode)) {
      const chunkCount = asked.get(pack);
      if (chunkCount !== undefined) held.set(pack, chunksOfSet(set, chunkCount));
    }
  }
  return held;
}

interface Ask {
  readonly protocol: string;
  readonly maxPacks: number;
  readonly maxBytes: number;
  readonly encode: (packs: readonly PackId[]) => Uint8Array;
  readonly decode: (bytes: Uint8Array) => readonly { readonly pack: PackId; readonly set: PieceSet }[];
}

/** Half of an answer is reserved for the packs that the node needs, which it always reports. */
const nodeAsk: Ask = {
  protocol: protocols.needs,
  maxPacks: protocolLimits.maxNeedsPacks / 2,
  maxBytes: protocolLimits.maxNeedsBytes,
  encode: encodeGetNeeds,
  decode: (bytes) => decodeNeedsAnswer(bytes).map(({ pack, have }) => ({ pack, set: have })),
};

/** Seeders have no needs, and do not report changes. */
const seederAsk: Ask = {
  protocol: protocols.haves,
  maxPacks: protocolLimits.maxGetHavesPacks,
  maxBytes: protocolLimits.maxHavesBytes,
  encode: encodeGetHaves,
  decode: (bytes) => decodeHavesAnswer(bytes).packs,
};

function chunksOfSet(set: PieceSet, chunkCount: number): ChunkSet {
  const shape = shapeFor(chunkCount);
  const chunks = createChunkSet(chunkCount);
  for (const [piece, mask] of masksFrom(set, shape).entries()) addPieceMask(chunks, piece, shape.chunksPerPiece, mask);
  return chunks;
}
