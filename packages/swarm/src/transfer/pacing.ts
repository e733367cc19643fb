import { createRateLimit } from '@quarry/runtime';
import type { Clock, BufferBank, RateLimit } from '@quarry/runtime';
import type { Answer, AnswerBuffers } from '../ports/network.ts';

/** Maximum number of bytes to send between two checks of the origin budget. */
const GATE_SLICE_BYTES = 64 * 1024;

/** The origin budget as a second limit on the data that a seeder sends. */
export interface UploadGate {
  readonly isLimited: boolean;
  take(bytes: number, waiting: { readonly signal: AbortSignal }): Promise<void>;
  /** Counts bytes that were sent while there was no limit. */
  passed(bytes: number): void;
}

/** Limits the rate of all answers of this node together. Counts heads and encoded bodies. */
export interface UploadPacer {
  setRate(bytesPerSecond: number): void;
  /**
   * An answer whose parts are sent no faster than the rate. `onEnd` is called once: with true when all was sent, with
   * false if it broke off. Neither part is copied.
   */
  answer(head: Uint8Array, body: Uint8Array, options: AnswerOptions): Answer;
  readonly bytesPerSecond: number;
}

export interface AnswerOptions {
  /** The signal of the request. */
  readonly signal: AbortSignal;
  readonly onSent?: (bytes: number) => void;
  readonly onEnd?: (isWhole: boolean) => void;
  /** Called after `onEnd`, if the connection knows that it no longer reads the buffer. */
  readonly release?: () => void;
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
      let at = 0;
      let isHeadOut = false;
      const end = (isWhole: boolean): void => {
        if (hasEnded) return;
        hasEnded = true;
        signal.removeEventListener('abort', onAbort);
        onEnd?.(isWhole);
      };
      const onAbort = (): void => end(false);
      signal.addEventListener('abort', onAbort, { once: true });
      if (signal.aborted) end(false);
      const pass = async (part: Uint8Array): Promise<IteratorResult<Uint8Array>> => {
        const turn = limit.take(part.length, { signal });
        if (turn) await turn;
        if (gate?.isLimited) await gate.take(part.length, { signal });
        else gate?.passed(part.length);
        onSent?.(part.length);
        return { done: false, value: part };
      };
      // Not a generator, because a generator that never started does not run its cleanup on `return`.
      const iterator: AsyncIterator<Uint8Array> = {
        async next() {
          if (hasEnded) return { done: true, value: undefined };
          if (!isHeadOut) {
            isHeadOut = true;
            return pass(head);
          }
          if (at >= body.length) {
            end(true);
            return { done: true, value: undefined };
          }
          const most = limit.slice(body.length - at);
          const part = body.subarray(at, at + (gate?.isLimited ? Math.min(most, GATE_SLICE_BYTES) : most));
          at += part.length;
          return pass(part);
        },
        async return() {
          end(isHeadOut && at >= body.length); // A reader that knows the length stops after the last part.
          return { done: true, value: undefined };
        },
      };
      return {
        byteLength: head.length + body.length,
        parts: { [Symbol.asyncIterator]: () => iterator },
        release: () => {
          end(isHeadOut && at >= body.length);
          release?.();
        },
      };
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
      give: (buffer) => bank.give(buffer),
      pace(leftBytes, { signal }) {
        const bytes = leftBytes <= REFUSAL_BYTES ? leftBytes : limit.slice(leftBytes);
        const turn = bytes <= REFUSAL_BYTES ? undefined : limit.take(bytes, { signal });
        return turn ? waiting(turn, onWait, (ms) => held('limitMs', ms)).then(() => bytes) : bytes;
      },
    }),
  };
}
