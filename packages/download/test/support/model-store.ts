import { resumable } from '@quarry/origin';
import { CodedError, type Clock } from '@quarry/runtime';
import type { OriginReader } from '../../src/direct/limited-origin.ts';

export interface StoreModel {
  readonly hasRanges: boolean;
  /** Time to first byte of each response. */
  readonly firstByteMs: number;
  /** Transfer time per block. */
  readonly blockMs?: number;
  /** The offsets at which successive responses are interrupted. */
  readonly breaksAt?: readonly number[];
}

const BLOCK_BYTES = 100_000;

/** Simulates Glance as the gateway sees it. Missing range support only becomes apparent on the first range request. */
export function createModelStore(clock: Clock, bytes: Uint8Array, model: StoreModel) {
  const counts = { requests: 0, sentBytes: 0 };
  let canRange = true;
  const origin: OriginReader = {
    kind: 'glance',
    canRange: () => canRange,
    async *open(_, { offset = 0, length = bytes.length - offset, signal, onSkip } = {}) {
      const end = offset + length;
      if (length < bytes.length) canRange = model.hasRanges;
      if (!canRange && end < bytes.length)
        throw new CodedError('ORIGIN_NO_RANGE', 'the store does not support range requests');
      const breaksAt = model.breaksAt?.[counts.requests] ?? Infinity;
      counts.requests += 1;
      await clock.sleep(model.firstByteMs, { signal });
      for (let at = canRange ? offset : 0; at < end;) {
        if (at >= breaksAt) throw new CodedError('ORIGIN_TRUNCATED', 'connection reset', { canRetry: true });
        await clock.sleep(model.blockMs ?? 1, { signal });
        const block = bytes.subarray(at, Math.min(at + BLOCK_BYTES, at < offset ? offset : end));
        counts.sentBytes += block.length;
        if (at < offset) await onSkip?.(block.length);
        else yield block;
        at += block.length;
      }
    },
  };
  return { origin: resumable(origin, clock), counts };
}
