import { maskedBytes } from '@quarry/content';
import type { Encoding, PackDescriptor, PackId, PackStore, PeerId, SourceKind, VerifiedPiece } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { Network, RequestOptions } from '../ports/network.ts';
import {
  decodeAskAnswer,
  decodePieceAnswer,
  encodeAsk,
  encodeGetPiece,
  GIVEN_HEAD_BYTES,
  verified,
  verifiedGift,
} from '../protocol/piece-messages.ts';
import type { AskAnswer, AskedPack } from '../protocol/piece-messages.ts';
import { masksFrom, pieceSetOf } from '../protocol/piece-set.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import type { FetchAction, FetchEvent } from '../scheduler/fetch-events.ts';
import { fullMask } from '../scheduler/piece-masks.ts';
import { SwarmError } from '../swarm-error.ts';
import { duplicateBytesOf } from './accounts.ts';
import type { ArrivedFrom, CountedPiece } from './accounts.ts';
import { createPackProofs, DiskSuspects, isDamage, isLie } from './judge-answer.ts';
import type { PackProofs } from './judge-answer.ts';
import type { Receiving } from './pacing.ts';
import { readRun } from './read-origin.ts';
import type { RunningFetches } from './running-fetches.ts';
import { beginTimes } from './transfer-events.ts';
import type { RefusalReason, RequestTimes, TransferObserver } from './transfer-events.ts';

type RequestAction = Extract<FetchAction, { readonly kind: 'request' | 'ask' | 'readLastResort' }>;
type PieceAction = RequestAction & { readonly kind: 'request' };
type AskAction = RequestAction & { readonly kind: 'ask' };

export interface RequestRunnerDeps {
  readonly network: Network;
  readonly store: PackStore;
  readonly clock: Clock;
  readonly receiving: Receiving;
  readonly fetches: RunningFetches;
  /** Peers that lied to this node, the latest last. */
  readonly distrusted: () => readonly PeerId[];
  /** Resolves when this number of bytes may be read from the origin. */
  readonly pace: (
    bytes: number,
    waiting: { readonly signal: AbortSignal; readonly onWait: () => void },
  ) => Promise<void>;
  readonly dispatch: (event: FetchEvent) => void;
  readonly onNews: (news: RequestNews) => void;
  readonly observe?: TransferObserver | undefined;
}

/** Events that matter for statistics but not for the scheduler. */
export type RequestNews =
  /** More data of an answer about one of these packs. */
  | { readonly kind: 'bytes'; readonly packs: readonly PackId[]; readonly bytes: number }
  | {
      readonly kind: 'piece';
      /** Undefined for the origin. */
      readonly peer: PeerId | undefined;
      readonly source: SourceKind;
      readonly counted: CountedPiece;
    }
  /** Data that this node has already, or does not need any more. */
  | { readonly kind: 'duplicate'; readonly pack: PackId; readonly bytes: number }
  | { readonly kind: 'bad'; readonly pack: PackId; readonly action: RequestAction }
  /** Wrong data from a peer that had not checked it. Its disk may have changed the data. */
  | { readonly kind: 'damaged'; readonly pack: PackId; readonly peer: PeerId; readonly bytes: number }
  | { readonly kind: 'lastResortFailed'; readonly pack: PackId; readonly error: unknown }
  | { readonly kind: 'writeFailed'; readonly pack: PackId; readonly error: unknown };

export interface RunningRequest {
  readonly action: RequestAction;
  readonly controller: AbortController;
  readonly pack: PackId | undefined;
  /** The times of the piece that arrives now. */
  times: RequestTimes;
  /** Whether the network has hashed the piece of the last answer, and found it right. */
  isHashed: boolean;
  receivedBytes: number;
  reportedAtMs: number;
  reportedBytes: number;
}

/** The pieces of an answer that are being written. */
interface Landing {
  readonly pieces: readonly VerifiedPiece[];
  readonly source: SourceKind;
}

/**
 * Minimum time between two reports of progress. Over a slow link each read of a few KB would be an event for the
 * scheduler otherwise.
 */
const REPORT_EVERY_MS = 100;
/** The scheduler ends silent requests. It waits longer if all peers are slow. */
const MAX_SILENCE_MS = 300_000;

/** Performs the actions of the scheduler: sends requests, checks and writes the chunks, and reports the results. */
export class RequestRunner {
  readonly #deps: RequestRunnerDeps;
  readonly #proofs: PackProofs;
  readonly #suspects = new DiskSuspects();
  readonly #running = new Map<number, RunningRequest>();
  readonly #landings = new Map<number, Landing>();

  constructor(deps: RequestRunnerDeps) {
    this.#deps = deps;
    this.#proofs = createPackProofs(deps.network.peerId);
  }

  run(action: RequestAction): void {
    const nowMs = this.#deps.clock.now();
    const current: RunningRequest = {
      action,
      times: beginTimes(nowMs),
      controller: new AbortController(),
      pack: action.kind === 'ask' ? undefined : action.pack,
      isHashed: false,
      receivedBytes: 0,
      // The first bytes from a seeder are reported at once, because then the next ask can be sent.
      reportedAtMs: action.kind === 'ask' ? -Infinity : nowMs,
      reportedBytes: 0,
    };
    this.#running.set(action.request, current);
    void this.#perform(current);
  }

  cancel(request: number): void {
    const current = this.#running.get(request);
    if (!current) return;
    this.#running.delete(request);
    if (current.times.wholeAtMs === undefined) this.#observeRefusal(current, 'cancelled');
    if (current.pack && current.receivedBytes > 0)
      this.#deps.onNews({ kind: 'duplicate', pack: current.pack, bytes: current.receivedBytes });
    current.controller.abort(new SwarmError('SWARM_CLOSED', 'the request is not needed any more'));
  }

  /** The source of chunks that have just become present. Undefined if no request of this node delivered them. */
  arrivedFrom(pack: PackId, piece: number, mask: number): ArrivedFrom | undefined {
    for (const { pieces, source } of this.#landings.values()) {
      const found = pieces.find((one) => one.piece === piece && one.descriptor.id === pack && (one.mask & mask) !== 0);
      if (found) return { source, wireRatio: wireBytesOf(found) / found.plainBytes };
    }
    return undefined;
  }

  close(): void {
    const closing = new SwarmError('SWARM_CLOSED', 'the swarm is closing');
    for (const { controller } of this.#running.values()) controller.abort(closing);
    this.#running.clear();
  }

  async #perform(current: RunningRequest): Promise<void> {
    const { action } = current;
    try {
      if (action.kind === 'request') await this.#askPeer(action, current);
      else if (action.kind === 'ask') await this.#askSeeder(action, current);
      else await this.#readOrigin(action, current);
    } catch (error) {
      if (current.controller.signal.aborted) return;
      const isBad = action.kind !== 'readLastResort' && isLie(error);
      if (isBad) this.#deps.onNews({ kind: 'bad', pack: firstPack(action), action });
      this.#fail(current, isBad ? 'bad' : 'error');
    } finally {
      this.#running.delete(action.request);
    }
  }

  #fail(current: RunningRequest, reason: 'bad' | 'error' | 'absent'): void {
    this.#observeRefusal(current, reason);
    this.#deps.dispatch({ kind: 'failed', request: current.action.request, reason });
  }

  #observeRefusal({ action, times: { askedAtMs } }: RunningRequest, reason: RefusalReason): void {
    const { observe, clock } = this.#deps;
    observe?.({ kind: 'refused', reason, ...senderOf(action), askedAtMs, atMs: clock.now() });
  }

  async #readOrigin(action: RequestAction & { readonly kind: 'readLastResort' }, current: RunningRequest) {
    try {
      await readRun(this.#deps, action, current, {
        onProgress: (bytes) => this.#onProgress(current, bytes),
        land: (piece, source, request) => this.#land(current, [piece], source, request),
      });
    } catch (error) {
      if (!current.controller.signal.aborted) this.#deps.onNews({ kind: 'lastResortFailed', pack: action.pack, error });
      throw error;
    }
  }

  async #askPeer(action: PieceAction, current: RunningRequest): Promise<void> {
    const { network, fetches, clock, receiving, dispatch, onNews } = this.#deps;
    const { request, peer, pack, piece, mask } = action;
    const descriptor = fetches.descriptorOf(pack);
    if (!descriptor) return dispatch({ kind: 'failed', request, reason: 'error' });
    const plainBytes = maskedBytes(descriptor, piece, mask);
    const wanted = encodeGetPiece({ pack, piece, mask, proof: this.#proofs.of(descriptor, peer) });
    const mustCheck = this.#suspects.has(peer);
    const protocol = mustCheck ? protocols.checkedPiece : protocols.uncheckedPiece;
    const bytes = await network.request(peer, protocol, wanted, this.#receiving(current, plainBytes, plainBytes + 16));
    current.times.wholeAtMs = clock.now();
    try {
      const answer = decodePieceAnswer(bytes);
      if (answer.kind === 'piece')
        return await this.#land(current, [verified(descriptor, { ...action, ...answer }, current.isHashed)], 'peer');
      if (answer.kind !== 'busy') return this.#fail(current, answer.kind === 'absent' ? 'absent' : 'error');
      this.#observeRefusal(current, 'busy');
      return dispatch({ kind: 'failed', request, reason: 'busy', queueLength: answer.queueLength });
    } catch (error) {
      if (mustCheck || !isDamage(error)) throw error;
      onNews({ kind: 'damaged', pack, peer, bytes: plainBytes });
      this.#observeRefusal(current, 'damaged');
    } finally {
      receiving.bank.give(bytes);
    }
    // Asks again: an honest peer now notices the damage on its disk, deletes the piece and reports it as missing.
    this.#suspects.add(peer);
    current.receivedBytes = 0;
    current.reportedBytes = 0;
    current.times = beginTimes(clock.now());
    await this.#askPeer(action, current);
  }

  async #askSeeder(action: AskAction, current: RunningRequest): Promise<void> {
    const { network, fetches, clock, receiving, distrusted, onNews } = this.#deps;
    const { seeder } = action;
    const asked = new Map<PackId, PackDescriptor>();
    const packs: AskedPack[] = [];
    let plainBytes = 0;
    for (const { pack, need, have } of action.entries) {
      const shape = fetches.descriptorOf(pack);
      if (!shape) continue;
      asked.set(pack, shape);
      plainBytes = Math.max(plainBytes, maskedBytes(shape, 0, fullMask(shape, 0)));
      const proof = this.#proofs.of(shape, seeder);
      packs.push({ pack, need: pieceSetOf(need, shape), have: pieceSetOf(have, shape), proof });
    }
    // A seeder that finds itself in this list hashes what it sends. From then on wrong data is a lie.
    const mustCheck = this.#suspects.has(seeder);
    const suspects = new Set([...action.distrusts, ...distrusted(), ...(mustCheck ? [seeder] : [])]);
    const distrusts = [...suspects].slice(-protocolLimits.maxDistrusts);
    const ask = encodeAsk({ packs, distrusts, arriving: action.arriving, isFast: action.isFast });
    const options = this.#receiving(current, plainBytes, protocolLimits.maxAskAnswerBytes);
    const bytes = await network.request(seeder, protocols.ask, ask, options);
    current.times.wholeAtMs = clock.now();
    try {
      await this.#takeAskAnswer(current, decodeAskAnswer(bytes), asked);
    } catch (error) {
      if (mustCheck || !isDamage(error)) throw error;
      // The seeder finds the damage when this node asks again, because the next ask does not show the piece as present.
      this.#suspects.add(seeder);
      onNews({ kind: 'damaged', pack: firstPack(action), peer: seeder, bytes: bytes.length });
      this.#observeRefusal(current, 'damaged');
      this.#deps.dispatch({ kind: 'failed', request: action.request, reason: 'error' });
    } finally {
      receiving.bank.give(bytes);
    }
  }

  async #takeAskAnswer(
    current: RunningRequest,
    answer: AskAnswer,
    asked: ReadonlyMap<PackId, PackDescriptor>,
  ): Promise<void> {
    const { dispatch } = this.#deps;
    const { request } = current.action;
    if (answer.kind === 'wait') {
      this.#observeRefusal(current, 'wait');
      return dispatch({ kind: 'wait', request, ahead: answer.ahead });
    }
    if (answer.kind === 'dry') {
      this.#observeRefusal(current, 'dry');
      const lacking = answer.lacking.flatMap(({ pack, set }) => {
        const shape = asked.get(pack);
        return shape ? [{ pack, masks: masksFrom(set, shape) }] : [];
      });
      return dispatch({ kind: 'dry', request, lacking });
    }
    const descriptor = asked.get(answer.pack);
    if (!descriptor) throw new SwarmError('SWARM_BAD_MESSAGE', 'the seeder sent data that was not requested');
    await this.#land(current, verifiedGift(descriptor, answer, current.isHashed), 'seeder');
  }

  /** Reports that the pieces of an answer have arrived, writes them, and reports that they are written. */
  async #land(
    current: RunningRequest,
    pieces: readonly VerifiedPiece[],
    source: SourceKind,
    request: number = current.action.request,
  ): Promise<void> {
    const { store, clock, dispatch, onNews, observe } = this.#deps;
    const { action, times } = current;
    const [first] = pieces;
    if (!first) return;
    const { id: pack } = first.descriptor;
    const { from } = senderOf(action);
    for (const piece of pieces) this.#count(piece, source, from);
    const isHedge = action.kind === 'request' && action.isHedge;
    const arrival = { from, source, isHedge, verifiedAtMs: clock.now(), ...times };
    this.#landings.set(request, { pieces, source });
    const given = action.kind === 'ask' ? { pack, piece: first.piece, mask: first.mask } : undefined;
    dispatch({ kind: 'verified', request, given, more: pieces.length - 1, wireBytes: wireBytesOf(first) });
    try {
      for (const one of pieces) {
        const { piece, mask } = one;
        await store.writePiece(one);
        // A store need not call its listeners for what it had already.
        dispatch({ kind: 'present', pack, piece, mask });
        observe?.({ kind: 'received', ...arrival, piece, wireBytes: wireBytesOf(one), presentAtMs: clock.now() });
      }
    } catch (error) {
      this.#observeRefusal(current, 'writeFailed');
      onNews({ kind: 'writeFailed', pack, error });
    } finally {
      this.#landings.delete(request);
      dispatch({ kind: 'landed', request });
    }
  }

  #count(piece: VerifiedPiece, source: SourceKind, peer: PeerId | undefined): void {
    const { store, onNews } = this.#deps;
    const encoding: Encoding = piece.frame ? 'zstd' : 'plain';
    onNews({
      kind: 'piece',
      peer,
      source,
      counted: { encoding, wireBytes: wireBytesOf(piece), plainBytes: piece.plainBytes },
    });
    const bytes = duplicateBytesOf(store, piece);
    if (bytes > 0) onNews({ kind: 'duplicate', pack: piece.descriptor.id, bytes });
  }

  #receiving(current: RunningRequest, plainBytes: number, maxBytes: number): RequestOptions {
    current.isHashed = false;
    return {
      signal: current.controller.signal,
      maxBytes,
      idleTimeoutMs: MAX_SILENCE_MS,
      buffers: this.#deps.receiving.buffersFor(plainBytes, {
        onWait: () => this.#onProgress(current, current.receivedBytes),
        held: (by, ms) => void (current.times[by] += ms),
      }),
      onProgress: (bytes) => this.#onProgress(current, bytes),
      pieces: {
        descriptorOf: (pack) => this.#deps.fetches.descriptorOf(pack),
        onVerified: () => void (current.isHashed = true),
      },
    };
  }

  /** Reports progress. If `receivedBytes` has not changed, this node itself is waiting, not the peer. */
  #onProgress(current: RunningRequest, receivedBytes: number): void {
    const { action } = current;
    const isWaiting = receivedBytes === current.receivedBytes;
    current.receivedBytes = receivedBytes;
    const nowMs = this.#deps.clock.now();
    if (!isWaiting) current.times.firstByteAtMs ??= nowMs;
    if (nowMs - current.reportedAtMs < REPORT_EVERY_MS || !this.#running.has(action.request)) return;
    // A refusal contains no piece, so the next ask must not count it as arriving.
    if (action.kind === 'ask' && !isWaiting && receivedBytes < GIVEN_HEAD_BYTES) return;
    current.reportedAtMs = nowMs;
    this.#deps.dispatch({ kind: 'progress', request: action.request, isWaiting });
    const bytes = receivedBytes - current.reportedBytes;
    current.reportedBytes = receivedBytes;
    if (bytes <= 0) return;
    const packs = action.kind === 'ask' ? action.entries.map(({ pack }) => pack) : [action.pack];
    this.#deps.onNews({ kind: 'bytes', packs, bytes });
  }
}

function wireBytesOf({ frame, plainBytes }: VerifiedPiece): number {
  return frame?.length ?? plainBytes;
}

function senderOf(action: RequestAction): { readonly source: SourceKind; readonly from: PeerId | undefined } {
  if (action.kind === 'request') return { source: 'peer', from: action.peer };
  if (action.kind === 'ask') return { source: 'seeder', from: action.seeder };
  return { source: 'origin', from: undefined };
}

function firstPack(action: RequestAction): PackId {
  return action.kind === 'ask' ? (action.entries[0]?.pack as PackId) : action.pack;
}
