/**
 * Reads a few chunks that a guest waits for. The tracker assigns no source for them, and the store is not involved. So
 * such a read does not wait for a stream of the same segment, and works while the disk is full.
 */
import { addPieceMask, chunksPerSegment, createChunkSet, hasChunk, maskedBytes, verifyPiece } from '@quarry/content';
import type { PackDescriptor, PackId, PeerId, PieceWant, SegmentRequest, SegmentResult } from '@quarry/content';
import type { Transfer, VerifiedPiece } from '@quarry/content';
import { createSemaphore, setRecent, within } from '@quarry/runtime';
import type { Abortable, Clock, Random, AbortOptions } from '@quarry/runtime';
import type { Fetcher, Member } from '@quarry/tracker';

/**
 * Asks a few hosts, one after another, for chunks of one piece. A host is given up when it has sent no chunk for
 * `stallMs`. Resolves to undefined if no host has sent all chunks. Rejects only with the signal's reason.
 */
export type DirectRead = (
  want: PieceWant & { readonly descriptor: PackDescriptor },
  options: AbortOptions & { readonly stallMs: number },
) => Promise<VerifiedPiece | undefined>;

interface DirectReadDeps {
  readonly self: Pick<Member, 'zone'>;
  readonly transfer: Pick<Transfer, 'receive'>;
  readonly members: () => readonly Member[];
  readonly holdings: Fetcher['holdings'];
  readonly ban: (peer: PeerId, reason: string) => void;
  readonly clock: Clock;
  readonly random: Random;
}

type Holdings = Awaited<ReturnType<Fetcher['holdings']>>;

/** A source accepts 32 connections of one peer, and the streams of the tracker need some of them. */
const MAX_READS = 16;
const MAX_SOURCES = 6;
const HOLDINGS_MS = 3000;
const MAX_PACKS = 256;
const MAX_PEERS = 10_000;
/** A source that fails, or needs more than `SLOW_MS`, is asked last for `AVOID_MS`. */
const SLOW_MS = 2000;
const AVOID_MS = 10_000;

export function createDirectReads(deps: DirectReadDeps): DirectRead {
  const { clock } = deps;
  const slots = createSemaphore(MAX_READS);
  const buffers: Uint8Array[] = [];
  const known = new Map<PackId, { requestedAtMs: number; holdings: Holdings }>();
  const avoidedUntilMs = new Map<PeerId, number>();
  /** Each host has its own order of equal sources. So the load is spread, and connections are used again. */
  const lots = new Map<PeerId, number>();

  /** Returns the last answer of the tracker at once, and asks for a new one in the background. */
  const holdingsOf = ({ id: pack, chunkCount }: PackDescriptor): Holdings => {
    const entry = known.get(pack) ?? { requestedAtMs: -Infinity, holdings: new Map() };
    setRecent(known, pack, entry, MAX_PACKS);
    if (clock.now() - entry.requestedAtMs >= HOLDINGS_MS) {
      entry.requestedAtMs = clock.now();
      within(clock, HOLDINGS_MS, undefined, (abortOptions) => deps.holdings([{ pack, chunkCount }], abortOptions)).then(
        (holdings) => (entry.holdings = holdings),
        () => {}, // seeders are asked without it
      );
    }
    return entry.holdings;
  };
  /** Nodes with the whole segment come first, then seeders, and then nodes with some chunks of the pack. */
  const sourcesOf = (descriptor: PackDescriptor, chunk: number): Member[] => {
    const holdings = holdingsOf(descriptor);
    const ranked = deps.members().flatMap((member) => {
      const { peer, role, zone } = member;
      const whole = holdings.get(peer)?.whole.get(descriptor.id);
      const isWhole = whole !== undefined && hasChunk(whole, chunk);
      if (!isWhole && role !== 'seeder' && !holdings.get(peer)?.partial.length) return [];
      if (!lots.has(peer)) setRecent(lots, peer, deps.random.next(), MAX_PEERS);
      const kind = role === 'seeder' ? (isWhole ? 2 : 3) : isWhole ? Number(zone !== deps.self.zone) : 9;
      const isAvoided = clock.now() < (avoidedUntilMs.get(peer) ?? 0);
      return [{ member, rank: kind + (isAvoided ? 4 : 0) + (lots.get(peer) ?? 0) }];
    });
    return ranked.sort((a, b) => a.rank - b.rank).map(({ member }) => member);
  };

  return ({ descriptor, piece, mask }, { stallMs, signal }) => {
    const { chunkCount, chunksPerPiece } = descriptor;
    const chunks = createChunkSet(chunkCount);
    addPieceMask(chunks, piece, chunksPerPiece, mask);
    const segment = Math.floor((piece * chunksPerPiece) / chunksPerSegment(chunkCount));
    const length = maskedBytes(descriptor, piece, mask);
    const readInto = async (into: Uint8Array): Promise<VerifiedPiece | undefined> => {
      for (const source of sourcesOf(descriptor, piece * chunksPerPiece).slice(0, MAX_SOURCES)) {
        const beganAtMs = clock.now();
        const outcome = await receive(deps, { source, descriptor, segment, chunks, into }, { stallMs, signal });
        signal?.throwIfAborted();
        if (outcome === 'corrupt') deps.ban(source.peer, 'it has sent wrong data');
        if (outcome !== 'complete' || clock.now() - beganAtMs > SLOW_MS)
          setRecent(avoidedUntilMs, source.peer, clock.now() + AVOID_MS, MAX_PEERS);
        if (outcome === 'complete') return verifyPiece(descriptor, piece, mask, into.slice(0, length));
      }
      return undefined;
    };
    const read = (): Promise<VerifiedPiece | undefined> => {
      // The garbage collector frees shared memory late, so the buffers are used again.
      const spare = buffers.pop();
      const into = spare && spare.length >= length ? spare : new Uint8Array(new SharedArrayBuffer(length));
      return readInto(into).finally(() => buffers.push(into));
    };
    return slots.run(read, { signal });
  };
}

async function receive(
  { transfer, clock }: Pick<DirectReadDeps, 'transfer' | 'clock'>,
  request: SegmentRequest,
  { stallMs, signal }: AbortOptions & { readonly stallMs: number },
): Promise<SegmentResult['outcome']> {
  const stalled = new AbortController();
  const abortOptions: Abortable = { signal: signal ? AbortSignal.any([signal, stalled.signal]) : stalled.signal };
  const stream = transfer.receive(request, abortOptions);
  const check = (before: number): void => {
    const bytes = stream.receivedBytes();
    if (bytes === before) stalled.abort();
    else cancel = clock.after(stallMs, () => check(bytes));
  };
  let cancel = clock.after(stallMs, () => check(0));
  try {
    return (await stream.done).outcome;
  } finally {
    cancel();
  }
}
