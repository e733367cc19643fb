import { intersect, plainBytesOf } from '@quarry/content';
import type { ChunkSet, OriginSource, PackDescriptor, PackCache, SegmentStream } from '@quarry/content';
import type { Abortable, Clock } from '@quarry/runtime';

/** The chunks of one segment to read from a particular origin. */
export interface OriginPart {
  readonly origin: OriginSource;
  readonly chunks: ChunkSet;
  readonly onError: (error: unknown) => void;
}

/**
 * Reads a segment from its origins into the cache, for when no host has it. The origins enforce the rate limit
 * themselves.
 */
export function receiveFromOrigin(
  deps: { readonly cache: Pick<PackCache, 'present'>; readonly clock: Clock },
  { descriptor, parts }: { readonly descriptor: PackDescriptor; readonly parts: Iterable<OriginPart> },
  { signal }: Abortable,
): SegmentStream {
  const { cache, clock } = deps;
  const beganAtMs = clock.now();
  let wireBytes = 0;
  let plainBytes = 0;
  let firstByteMs: number | undefined;
  const onBytes = (bytes: number): void => {
    firstByteMs ??= clock.now() - beganAtMs;
    wireBytes += bytes;
  };
  /** Resolves to false if the origin read failed. */
  const read = async ({ origin, chunks, onError }: OriginPart): Promise<boolean> => {
    try {
      await origin.fill(descriptor.id, chunks, { signal, onBytes });
      return true;
    } catch (error) {
      if (!signal.aborted) onError(error);
      return false;
    } finally {
      const present = cache.present(descriptor.id);
      if (present) plainBytes += plainBytesOf(descriptor, intersect(chunks, present));
    }
  };
  const soFar = () =>
    ({ outcome: 'aborted', plainBytes, wireBytes, firstByteMs, limitMs: 0, verifyMs: 0, writeMs: 0 }) as const;
  const run = async (): SegmentStream['done'] => {
    let isGood = true;
    for (const part of parts) isGood = !signal.aborted && (await read(part)) && isGood;
    const ownOutcome = isGood ? 'complete' : 'failed';
    const outcome = signal.aborted ? 'aborted' : ownOutcome;
    return { ...soFar(), outcome };
  };
  return { receivedBytes: () => Math.max(wireBytes, plainBytes), soFar, done: run() };
}
