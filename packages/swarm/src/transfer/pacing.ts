import { createRateLimit } from '@quarry/runtime';
import type { Clock, BufferBank, RateLimit } from '@quarry/runtime';
import type { AnswerBuffers, PacedAnswer } from '../ports/network.ts';
import { GIVEN_HEAD_BYTES } from '../protocol/piece-messages.ts';

/** The origin budget as a second limit on the data that a seeder sends. */
export interface UploadGate {
  readonly isLimited: boolean;
  /** Maximum number of bytes to send between two calls of `take`. */
  readonly sliceBytes: number;
  take(bytes: number, waiting: { readonly signal: AbortSignal }): Promise<void>;
  /** Counts bytes that were sent while there was no limit. */
  passed(bytes: number): void;
}

/** Limits the rate of all answers of this node together. Counts heads and encoded bodies. */
export interface UploadPacer {
  setRate(bytesPerSecond: number): void;
  /** An answer that is sent no faster than the rate. */
  answer(head: Uint8Array, body: Uint8Array, options: AnswerOptions): PacedAnswer;
  readonly bytesPerSecond: number;
}

export interface AnswerOptions extends Pick<PacedAnswer, 'onEnd' | 'release'> {
  /** Cancels the answer. `onEnd` is then called at once. */
  readonly signal: AbortSignal;
  readonly onSent?: (bytes: number) => void;
}

export function createUploadPacer(clock: Clock, bytesPerSecond: number, gate?: UploadGate): UploadPacer {
  const limit = createRateLimit(clock, bytesPerSecond);
  return {
    setRate: (next) => limit.setRate(next),
    get bytesPerSecond() {
      return limit.bytesPerSecond;
    },
    answer(head, body, { signal, onSent, onEnd, release }) {
      let hasEnded = false;
      let headBytes = head.length;
      const end = (isWhole: boolean): void => {
        if (hasEnded) return;
        hasEnded = true;
        signal.removeEventListener('abort', onAbort);
        onEnd?.(isWhole);
      };
      const onAbort = (): void => end(false);
      signal.addEventListener('abort', onAbort, { once: true });
      if (signal.aborted) end(false);
      const pace = (leftBytes: number): number | Promise<number> => {
        signal.throwIfAborted();
        const most = limit.slice(leftBytes);
        const slice = gate?.isLimited ? Math.min(most, gate.sliceBytes) : most;
        const bytes = headBytes + slice;
        headBytes = 0;
        const turn = limit.take(bytes, { signal });
        const pass = (): number => {
          onSent?.(bytes);
          return slice;
        };
        if (gate?.isLimited) return Promise.resolve(turn).then(() => gate.take(bytes, { signal }).then(pass));
        gate?.passed(bytes);
        return turn ? turn.then(pass) : pass();
      };
      return { head, body, pace, onEnd: end, release };
    },
  };
}

/** Callbacks for an answer that this node delays, so that the peer is not blamed. */
export interface HeldAnswer {
  /** Called now and then while it waits for memory or for the download limit. */
  readonly onWait: () => void;
  /** Called when it has waited for memory (`roomMs`) or for the download limit (`limitMs`). */
  readonly held: (by: 'roomMs' | 'limitMs', ms: number) => void;
}

/** Limits the memory and the speed of everything that this node receives. */
export interface Receiving {
  /** Buffers for one answer with a piece of at most `plainBytes`. Return them to `bank`. */
  buffersFor(plainBytes: number, answer: HeldAnswer): AnswerBuffers;
  /** Reserves memory for a piece that arrives in another buffer. */
  reserve(bytes: number, waiting: { readonly signal: AbortSignal; readonly onWait: () => void }): Promise<() => void>;
  readonly bank: BufferBank;
}

/** Each piece is larger than this, and each refusal smaller. Refusals wait for nothing. */
const REFUSAL_BYTES = 12;
const REPORT_EVERY_MS = 100;

export function createReceiving(deps: {
  readonly bank: BufferBank;
  readonly limit: RateLimit;
  readonly clock: Clock;
}): Receiving {
  const { bank, limit, clock } = deps;
  const waiting = async <T>(work: Promise<T>, onWait: () => void, onEnd?: (ms: number) => void): Promise<T> => {
    const beganMs = clock.now();
    const report = (): void => {
      onWait();
      cancel = clock.after(REPORT_EVERY_MS, report);
    };
    let cancel = clock.after(REPORT_EVERY_MS, report);
    try {
      return await work;
    } finally {
      cancel();
      onEnd?.(clock.now() - beganMs);
    }
  };
  return {
    bank,
    reserve: (bytes, { signal, onWait }) => waiting(bank.reserve(bytes, { signal }), onWait),
    buffersFor: (plainBytes, { onWait, held }) => ({
      async take(bytes, { signal }) {
        if (bytes <= REFUSAL_BYTES) return new Uint8Array(bytes);
        // A shorter answer may be compressed. Its uncompressed data needs memory at the same time, and must not wait.
        const besidesBytes = bytes < plainBytes ? plainBytes : 0;
        const buffer = bank.take(bytes, { signal, besidesBytes });
        return await (bank.view().waiting > 0 ? waiting(buffer, onWait, (ms) => held('roomMs', ms)) : buffer);
      },
      takeAhead: () => bank.takeSpare(plainBytes + GIVEN_HEAD_BYTES),
      give: (buffer) => bank.give(buffer),
      moved: (buffer, returned) => bank.moved(buffer, returned),
      pace:
        limit.bytesPerSecond === Infinity
          ? undefined
          : (leftBytes, { signal }) => {
              const bytes = leftBytes <= REFUSAL_BYTES ? leftBytes : limit.slice(leftBytes);
              const turn = bytes <= REFUSAL_BYTES ? undefined : limit.take(bytes, { signal });
              return turn ? waiting(turn, onWait, (ms) => held('limitMs', ms)).then(() => bytes) : bytes;
            },
    }),
  };
}
