import type { Flight } from './flight.ts';
import type { SchedulerPeer } from './scheduler-peer.ts';
import { grainFor, partsOf } from './piece-grain.ts';
import { roomForFar } from './plan-crossings.ts';
import { pickIndex, watchFrom } from './scheduler-state.ts';
import type { FetchState, SchedulerState } from './scheduler-state.ts';
import type { WantedPack } from './wanted-pack.ts';

const LIMITED_WINDOW_MS = 1000;
/** Number of random useful peers, of which the least loaded is asked. */
const SAMPLED_PEERS = 3;
/**
 * Maximum distance between the first open piece and the one that is requested. With 32 a simulated storm at 10 Gbit/s
 * takes 2 % longer.
 */
const MAX_PIECES_AHEAD = 64;
/**
 * With fewer pieces than this per window, two simultaneous requests would take most of the minute that a request may
 * take.
 */
const MIN_PIECES_PER_WINDOW = 0.05;
/** In a small pack, the requested pieces are at most a quarter of the pack apart. */
const PARTS_AHEAD = 4;

export interface PieceChoice {
  readonly pack: WantedPack;
  readonly piece: number;
  readonly mask: number;
}

/**
 * Fills the window with requests. Picks the least loaded of a few random peers, then the rarest of the first pieces
 * that the peer has. This is as fast as the rarest piece of all (prototype: 1.07 times the bound each), and checks 24
 * peers instead of 24 × pieces.
 */
export function fillWindow(state: SchedulerState): void {
  const { filled, flights, totals, nowMs } = state;
  if (filled.flights === flights.version && filled.gains === totals.gains && nowMs < filled.untilMs) return;
  askPeers(state);
  state.filled = { flights: flights.version, gains: totals.gains, untilMs: nextFillMs(state) };
}

/** The next time at which a peer ends its pause. */
function nextFillMs(state: SchedulerState): number {
  const { nowMs } = state;
  if (windowRoom(state) <= 0) return Infinity;
  let nextMs = Infinity;
  for (const peer of state.peers.values()) {
    if (peer.available > 0 && peer.notBeforeMs > nowMs) nextMs = Math.min(nextMs, peer.notBeforeMs);
  }
  return nextMs;
}

function askPeers(state: SchedulerState): void {
  for (let room = windowRoom(state); room > 0; room -= 1) {
    const sole = chooseSole(state);
    if (sole) {
      sendRequest(state, sole.peer, sole.choice);
      continue;
    }
    const { near, far } = askable(state);
    const shortest = preferredFetch(state);
    if (shortest) {
      const helps = (peer: SchedulerPeer): boolean => availableFor(peer, shortest) > 0;
      const peer = leastLoaded(state, far.filter(helps)) ?? leastLoaded(state, near.filter(helps));
      const choice = peer && choosePiece(state, peer, shortest);
      if (choice) {
        sendRequest(state, peer, choice);
        continue;
      }
    }
    // Pieces from other zones first, because the whole zone waits for them.
    const peer = leastLoaded(state, far) ?? leastLoaded(state, near);
    const choice = peer && choosePiece(state, peer);
    if (!choice) return;
    sendRequest(state, peer, choice);
  }
}

/**
 * Free places in the window. Pieces that are being written count only if there are more than a window, because then the
 * disk is too slow.
 */
export function windowRoom(state: SchedulerState): number {
  const { flights } = state;
  const window = Math.min(state.pace.slots.window, piecesWithinLimit(state));
  return window - flights.windowUsed - Math.max(0, flights.landing - window);
}

/**
 * Maximum number of requests for the download limit: one second of data. More requests would only wait, and occupy
 * slots and memory of their senders. The limit itself is enforced where answers are read (transfer/pacing.ts).
 */
function piecesWithinLimit({ pace, downloadBytesPerSecond }: SchedulerState): number {
  const pieces = (downloadBytesPerSecond * LIMITED_WINDOW_MS) / 1000 / pace.pieceBytes;
  // Two, so that one piece arrives while the next one is sent. One if a single piece already takes long.
  return pieces < MIN_PIECES_PER_WINDOW ? 1 : Math.max(2, Math.ceil(pieces));
}

/** Requests the chunks of a stalled flight from a second peer. */
export function hedge(state: SchedulerState, flight: Flight): boolean {
  const mask = flight.mask & (flight.pack.need[flight.piece] ?? 0);
  const hasAll = (peer: SchedulerPeer): boolean =>
    ((peer.packs.get(flight.pack)?.masks[flight.piece] ?? 0) & mask) === mask;
  const isSecond = (peer: SchedulerPeer): boolean => peer !== flight.peer && hasAll(peer);
  const { near, far } = askable(state, isSecond);
  const peer = leastLoaded(state, near) ?? leastLoaded(state, far);
  if (!peer || mask === 0) return false;
  sendRequest(state, peer, { pack: flight.pack, piece: flight.piece, mask }, { twin: flight });
  return true;
}

/**
 * Peers that can take a request now, in this zone and in others. If many peers are useful, each gets one request at a
 * time (two cost 3 % with 20 and 100 nodes). A hedge may be for chunks that are not open any more.
 */
function askable(
  state: SchedulerState,
  isSecond?: (peer: SchedulerPeer) => boolean,
): { readonly near: SchedulerPeer[]; readonly far: SchedulerPeer[] } {
  const { window, slots } = state.pace.slots;
  const near: SchedulerPeer[] = [];
  const far: SchedulerPeer[] = [];
  let useful = 0;
  for (const peer of state.peers.values()) {
    if (peer.available > 0 || peer.outstanding > 0) useful += 1;
    if (peer.notBeforeMs > state.nowMs || !(isSecond ? isSecond(peer) : peer.available > 0)) continue;
    if (peer.isNear) near.push(peer);
    else far.push(peer);
  }
  const perPeer = Math.min(Math.ceil(slots / 2), Math.ceil(window / Math.max(1, useful)));
  const hasPlace = (peer: SchedulerPeer): boolean => peer.outstanding < perPeer;
  const mayCross = isSecond !== undefined || far.length === 0 || roomForFar(state) > 0;
  return { near: near.filter(hasPlace), far: mayCross ? far.filter(hasPlace) : [] };
}

/** Picks the least loaded of a few random peers, and removes those that it compared from the list. */
function leastLoaded(state: SchedulerState, eligible: SchedulerPeer[]): SchedulerPeer | undefined {
  let best: SchedulerPeer | undefined;
  for (let i = 0; i < SAMPLED_PEERS && eligible.length > 0; i += 1) {
    const at = pickIndex(state.random, eligible.length);
    const peer = eligible[at] as SchedulerPeer;
    eligible[at] = eligible[eligible.length - 1] as SchedulerPeer;
    eligible.pop();
    if (!best || loadOf(peer) < loadOf(best)) best = peer;
  }
  return best;
}

/**
 * Requests pieces of packs that only one peer has, such as the host that shelved a snapshot. That peer must always be
 * busy with its share of the window. Otherwise its pieces remain at the end, and arrive over one link.
 */
function chooseSole(state: SchedulerState): { readonly peer: SchedulerPeer; readonly choice: PieceChoice } | undefined {
  if (state.packs.size < 2) return undefined;
  let missingChunks = 0;
  for (const fetch of state.fetches.values()) missingChunks += fetch.missingChunks;
  for (const { wanted } of state.packs.values()) {
    const sole = wanted.soleShower();
    const peer = sole && state.peers.get(sole.peer.id);
    if (!peer || peer.notBeforeMs > state.nowMs || (!peer.isNear && roomForFar(state) <= 0)) continue;
    const share = (sole.available * wanted.descriptor.chunksPerPiece) / Math.max(1, missingChunks);
    if (peer.outstanding > Math.ceil(share * state.pace.slots.window)) continue;
    const choice = choosePieceOf(state, peer, wanted);
    if (choice) return { peer, choice };
  }
  return undefined;
}

function loadOf(peer: SchedulerPeer): number {
  return peer.outstanding * 2 + peer.queueHint;
}

/** Chooses a piece of the first pack, in image order, of which the peer has open chunks. */
function choosePiece(state: SchedulerState, peer: SchedulerPeer, of?: FetchState): PieceChoice | undefined {
  const fetch = of ?? drawFetch(state, peer);
  for (const pack of fetch?.needs.keys() ?? []) {
    if ((peer.packs.get(pack)?.available ?? 0) > 0) return choosePieceOf(state, peer, pack);
  }
  return undefined;
}

/** Picks a random fetch that the peer can help, weighted by the number of pieces, so that all fetches progress. */
function drawFetch(state: SchedulerState, peer: SchedulerPeer): FetchState | undefined {
  const fetches = [...state.fetches.values()];
  if (fetches.length < 2) return fetches[0];
  const shares = fetches.map((fetch) => availableFor(peer, fetch));
  let skip = pickIndex(
    state.random,
    shares.reduce((sum, share) => sum + share, 0),
  );
  return fetches.find((_, index) => (skip -= shares[index] ?? 0) < 0);
}

/**
 * Chooses one of the first missing pieces that this peer has: the one that the fewest other peers have. Pieces
 * therefore arrive roughly in the order of the image, and a reader gets the last byte soon after the last piece.
 */
function choosePieceOf(state: SchedulerState, peer: SchedulerPeer, pack: WantedPack): PieceChoice | undefined {
  const masks = peer.packs.get(pack)?.masks;
  if (!masks) return undefined;
  const grain = grainOf(state, pack);
  let best: PieceChoice | undefined;
  let fewest = Infinity;
  let sampled = 0;
  const { sampledPieces } = state.options;
  const reach = Math.min(MAX_PIECES_AHEAD, Math.max(sampledPieces, Math.ceil(masks.length / PARTS_AHEAD)));
  let end = Infinity;
  for (let piece = 0; piece < masks.length && sampled < sampledPieces; piece += 1) {
    if (end === Infinity && pack.open(piece) !== 0) end = piece + reach;
    if (best && piece >= end) break;
    const mask = pack.openTo(peer, piece) & (masks[piece] ?? 0);
    if (mask === 0) continue;
    sampled += 1;
    for (const part of partsOf(mask, grain)) {
      const holders = grain === Infinity ? (pack.holders[piece] ?? 0) : pack.holdersOf(piece, part);
      if (holders >= fewest) continue;
      fewest = holders;
      best = { pack, piece, mask: part };
    }
  }
  return best;
}

/** Number of chunks to request at once. Large enough to keep the link busy. Compressed pieces cannot be divided. */
export function grainOf(state: SchedulerState, pack: WantedPack): number {
  return pack.hasFrames === false
    ? grainFor(pack.descriptor, state.pace.capacityBytesPerSecond, state.options.minPartChunks)
    : Infinity;
}

export function sendRequest(
  state: SchedulerState,
  peer: SchedulerPeer,
  choice: PieceChoice,
  { twin, isProbe = false }: { readonly twin?: Flight; readonly isProbe?: boolean } = {},
): void {
  const { pack, piece, mask } = choice;
  const flight: Flight = {
    request: state.nextRequest,
    source: 'peer',
    peer,
    pack,
    piece,
    mask,
    startedAtMs: state.nowMs,
    progressAtMs: state.nowMs,
    longestGapMs: 0,
    twin,
    isHedge: twin !== undefined,
    hedgeNotBeforeMs: 0,
    isProbe,
    isReopened: false,
    isLanding: false,
  };
  state.nextRequest += 1;
  if (twin) twin.twin = flight;
  state.flights.add(flight);
  watchFrom(state, state.nowMs + state.options.minHedgeMs);
  state.actions.push({
    kind: 'request',
    request: flight.request,
    peer: peer.id,
    pack: pack.descriptor.id,
    piece,
    mask,
    isHedge: flight.isHedge,
    isProbe,
  });
}

/**
 * If a fetch made no progress for this time, all fetches share the peers, so that many small ones do not starve a large
 * one.
 */
const STARVING_MS = 5000;

/**
 * The fetch with the fewest missing chunks goes first. That minimizes the sum of their durations (Schrage, 1968), and a
 * small image does not have to wait for a large one. Undefined if there is only one fetch, or if one starves.
 */
function preferredFetch(state: SchedulerState): FetchState | undefined {
  if (state.fetches.size < 2) return undefined;
  let shortest: FetchState | undefined;
  for (const fetch of state.fetches.values()) {
    if (state.nowMs - fetch.progressAtMs > STARVING_MS) return undefined;
    if (!shortest || fetch.missingChunks < shortest.missingChunks) shortest = fetch;
  }
  return shortest;
}

/** Number of pieces for this fetch that the peer can be asked for now. */
function availableFor(peer: SchedulerPeer, fetch: FetchState): number {
  let available = 0;
  for (const pack of fetch.needs.keys()) available += peer.packs.get(pack)?.available ?? 0;
  return available;
}
