import type { PackId, PeerId } from '@quarry/content';
import { createAlarm } from '@quarry/runtime';
import type { Clock, Random } from '@quarry/runtime';
import type { Answer, Request } from '../ports/network.ts';
import {
  decodeAsk,
  encodeAskRefusal,
  encodeGivenHead,
  decodeGetPiece,
  encodePieceHead,
  encodePieceRefusal,
} from '../protocol/piece-messages.ts';
import type { PackHave } from '../protocol/haves-message.ts';
import { emptyPieceSet, isEmptyPieceSet, masksFrom, pieceSetOf } from '../protocol/piece-set.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import type { LedgerAction, LedgerEvent, LedgerStatus } from '../scheduler/ledger-events.ts';
import type { SeederLedger } from '../scheduler/seeder-ledger.ts';
import { SwarmError } from '../swarm-error.ts';
import type { PackMasks } from '../scheduler/fetch-events.ts';
import type { HolderChecks } from './judge-answer.ts';
import { readForSending } from './read-for-sending.ts';
import type { OutgoingPiece } from './read-for-sending.ts';
import { pieceAnswer, handlePieces } from './serve-pieces.ts';
import type { ServeDeps } from './serve-pieces.ts';
import { OfferedPacks } from './offered-packs.ts';

export interface AskServer {
  /** The peer disconnected. Its pieces may be given to others. */
  peerGone(peer: PeerId): void;
  /** Lets nodes wait while paused. Transfers that do not end soon are aborted. */
  setPaused(isPaused: boolean): void;
  status(): LedgerStatus;
  stop(): void;
}

/** Time that a transfer may take after a pause. An aborted piece would cross the store's link twice. */
const FINISH_MS = 500;

/** Answers the asks of nodes on a seeder. The ledger decides who gets what. */
export function serveAsks(
  deps: ServeDeps & {
    readonly random: Random;
    readonly checks: Pick<HolderChecks, 'accused'>;
    readonly onPacksAsked: (peer: PeerId, packs: readonly PackId[]) => void;
  },
  ledger: SeederLedger,
): AskServer {
  const { network, store, clock } = deps;
  const pause = createPause(clock);
  const { dispatch, decide, nextAsk, stop: stopLedger } = runLedger(ledger, clock, () => packs.forgetGone(ledger));
  const packs = new OfferedPacks(store, dispatch);
  const refresh = (pack: PackId): void => {
    if (packs.shapeOf(pack)) packs.report(pack);
  };
  const stops = [store.onPresent(refresh), store.onAbsent(refresh)];

  /** Reads the piece that the ledger chose. Undefined: the store does not have it any more. */
  const bodyOf = async (
    given: LedgerAction & { kind: 'give' },
    mustCheck: boolean,
    request: Request,
  ): Promise<OutgoingPiece | undefined> => {
    try {
      const descriptor = await deps.descriptors.find(given.pack, request);
      if (descriptor) packs.measure(descriptor);
      const { piece, mask, more } = given;
      const body = descriptor && (await readForSending(deps, { descriptor, piece, mask, more, mustCheck }, request));
      if (body) return body;
    } catch (error) {
      dispatch({ kind: 'sendFailed', ask: given.ask });
      throw error;
    }
    dispatch({ kind: 'sendFailed', ask: given.ask });
    packs.report(given.pack);
    return undefined;
  };
  const send = (head: Uint8Array, body: OutgoingPiece, ask: number, request: Request): Answer => {
    const { signal, end } = pause.watch(request.signal);
    return pieceAnswer(deps, head, body, { ...request, signal }, (isWhole) => {
      end();
      dispatch({ kind: isWhole ? 'sent' : 'sendFailed', ask });
    });
  };

  const takeAsk = async (request: Request): Promise<Answer> => {
    const { packs: asked, distrusts, arriving, isFast } = decodeAsk(request.bytes);
    for (const peer of distrusts) deps.checks.accused(peer, (accused) => ledger.sampleOf(accused, deps.random));
    const unknown: PackHave[] = [];
    const isAdmitted = ({ pack, proof }: (typeof asked)[number]): boolean =>
      deps.gate.admits(pack, request.peer, proof, packs.accessOf(pack));
    const admitted = new Set(asked.filter(isAdmitted));
    deps.onPacksAsked(
      request.peer,
      [...admitted].filter(({ need }) => !isEmptyPieceSet(need)).map(({ pack }) => pack),
    );
    const entries = asked.flatMap((one) => {
      const { pack, need, have } = one;
      const isGiven = admitted.has(one);
      if (isGiven && !packs.shapeOf(pack)) packs.report(pack);
      const shape = isGiven ? packs.shapeOf(pack) : undefined;
      if (shape) return [{ pack, need: masksFrom(need, shape), have: masksFrom(have, shape) }];
      if (!isEmptyPieceSet(need)) unknown.push({ pack, set: need });
      return [];
    });
    const ask = nextAsk();
    const state = { entries, isLacking: unknown.length > 0, distrusts, arriving, isFast };
    const action = await decide(ask, { kind: 'ask', ask, asker: request.peer, ...state }, request.signal);
    if (action.kind === 'wait') return encodeAskRefusal({ kind: 'wait', ahead: action.ahead });
    if (action.kind === 'give') {
      const body = await bodyOf(action, distrusts.includes(network.peerId), request);
      if (body) return send(encodeGivenHead({ ...action, encoding: body.encoding }), body, ask, request);
    }
    return encodeDry(packs, action.kind === 'dry' ? action.lacking : [], unknown);
  };

  /** Requests for a certain piece use the ledger, too, so that it knows everything that leaves the seeder. */
  const takeNamed = async (request: Request, mustCheck: boolean): Promise<Answer> => {
    const { pack, piece, mask, proof } = decodeGetPiece(request.bytes);
    if (!deps.gate.admits(pack, request.peer, proof)) return encodePieceRefusal({ kind: 'absent' });
    if (!packs.shapeOf(pack)) packs.report(pack);
    if (piece >= (packs.shapeOf(pack)?.pieceCount ?? 0)) return encodePieceRefusal({ kind: 'absent' });
    const ask = nextAsk();
    const action = await decide(ask, { kind: 'plain', ask, asker: request.peer, pack, piece, mask }, request.signal);
    if (action.kind === 'wait') return encodePieceRefusal({ kind: 'busy', queueLength: action.ahead });
    const body = action.kind === 'give' ? await bodyOf(action, mustCheck, request) : undefined;
    return body ? send(encodePieceHead(body.encoding), body, ask, request) : encodePieceRefusal({ kind: 'absent' });
  };

  stops.push(
    network.handle(protocols.ask, { maxRequestBytes: protocolLimits.maxAskBytes }, takeAsk),
    ...handlePieces(network, takeNamed),
  );
  return {
    peerGone: (peer) => dispatch({ kind: 'peerGone', peer }),
    setPaused(isPaused) {
      dispatch({ kind: 'pause', isPaused });
      pause.set(isPaused);
    },
    status: () => ledger.status(),
    stop() {
      stopLedger();
      pause.set(false);
      for (const stop of stops) stop();
    },
  };
}

/** Encodes the refusal "dry": the requested chunks that this seeder lacks, including those of unknown packs. */
function encodeDry(packs: OfferedPacks, lacking: readonly PackMasks[], unknown: readonly PackHave[]): Uint8Array {
  const known = lacking.map(({ pack, masks }): PackHave => {
    const shape = packs.shapeOf(pack);
    return { pack, set: shape ? pieceSetOf(masks, shape) : emptyPieceSet };
  });
  return encodeAskRefusal({ kind: 'dry', lacking: [...known, ...unknown].slice(0, protocolLimits.maxAskPacks) });
}

/** Passes events to the ledger, and its decisions to the requests that wait for them. */
interface LedgerRunner {
  readonly dispatch: (event: LedgerEvent) => void;
  /** Resolves to the decision about the ask. Rejects if the asker disconnects. */
  readonly decide: (ask: number, event: LedgerEvent, signal: AbortSignal) => Promise<LedgerAction>;
  readonly nextAsk: () => number;
  readonly stop: () => void;
}

function runLedger(ledger: SeederLedger, clock: Clock, onEvent: () => void): LedgerRunner {
  const waiting = new Map<number, (action: LedgerAction) => void>();
  const alarm = createAlarm(clock, () => dispatch({ kind: 'tick' }));
  let lastAsk = 0;
  let isStopped = false;

  const dispatch = (event: LedgerEvent): void => {
    if (isStopped) return;
    for (const action of ledger.handle(event, clock.now())) {
      const answer = waiting.get(action.ask);
      waiting.delete(action.ask);
      answer?.(action);
    }
    onEvent();
    alarm.set(ledger.wakeAtMs());
  };
  return {
    dispatch,
    decide: (ask, event, signal) =>
      new Promise((resolve, reject) => {
        const onAbort = (): void => {
          waiting.delete(ask);
          dispatch({ kind: 'askEnded', ask });
          reject(signal.reason);
        };
        signal.addEventListener('abort', onAbort, { once: true });
        waiting.set(ask, (action) => {
          signal.removeEventListener('abort', onAbort);
          resolve(action);
        });
        if (signal.aborted) onAbort();
        else dispatch(event);
      }),
    nextAsk: () => (lastAsk += 1),
    stop() {
      isStopped = true;
      alarm.set(undefined);
    },
  };
}

/** Aborts answers that are still being sent some time after a pause began. */
interface Pause {
  set(isPaused: boolean): void;
  /** Returns a signal that also aborts for a pause. Call `end` when the answer has ended. */
  watch(signal: AbortSignal): { readonly signal: AbortSignal; readonly end: () => void };
}

function createPause(clock: Clock): Pause {
  const answers = new Set<AbortController>();
  let cancel = (): void => {};
  return {
    set(isPaused) {
      cancel();
      if (!isPaused) return;
      cancel = clock.after(FINISH_MS, () => {
        for (const answer of answers) answer.abort(new SwarmError('SWARM_REFUSED', 'this seeder is paused'));
      });
    },
    watch(signal) {
      const answer = new AbortController();
      const onAbort = (): void => answer.abort(signal.reason);
      answers.add(answer);
      signal.addEventListener('abort', onAbort, { once: true });
      if (signal.aborted) onAbort();
      const end = (): void => {
        answers.delete(answer);
        signal.removeEventListener('abort', onAbort);
      };
      return { signal: answer.signal, end };
    },
  };
}
