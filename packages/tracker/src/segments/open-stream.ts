/** Starts the transfer for an assigned stream: from a peer into the cache or memory, or from the origin. */
import { intersect, isEmpty } from '@quarry/content';
import type { ChunkSet, PackId, SegmentStream, VerifiedPiece } from '@quarry/content';
import { isCodedError } from '@quarry/runtime';
import type { AssignedStream } from './assigned-stream.ts';
import type { FetchTable } from './fetch-table.ts';
import type { FetcherDeps } from './fetcher-port.ts';
import { createMemoryStreams } from './memory-stream.ts';
import { receiveFromOrigin } from './origin-stream.ts';
import type { OriginPart } from './origin-stream.ts';
import type { RunningFetch } from './running-fetch.ts';
import { chunkSetOf } from './segment-sets.ts';

/** The delay before an origin is retried after a transient failure. */
const ORIGIN_RETRY_MS = 2000;

interface OpenerEvents {
  readonly onOriginFailure: (fetch: RunningFetch) => void;
  readonly onUncached: (stream: AssignedStream, piece: VerifiedPiece) => Promise<unknown>;
}

/**
 * Creates a function that starts a stream's transfer. That function returns undefined if the stream's source is not a
 * known member.
 */
export function createStreamOpener(
  { client, transfer, cache, clock, logger }: FetcherDeps,
  fetches: FetchTable,
  { onOriginFailure, onUncached }: OpenerEvents,
): (stream: AssignedStream) => SegmentStream | undefined {
  const receiveInMemory = createMemoryStreams(transfer, clock);

  /**
   * Splits the requested chunks among the fetches' origins, because each origin can read only the chunks of its own
   * image. Parts are computed lazily, so later ones omit the chunks that earlier ones have cached.
   */
  function* originParts(pack: PackId, asked: ChunkSet): Generator<OriginPart> {
    for (const fetch of fetches.all) {
      const { origin, label } = fetch.options;
      const missing = fetch.packs.get(pack)?.missing;
      const chunks = missing && intersect(missing, asked);
      if (!origin || !fetch.hasOrigin || !chunks || isEmpty(chunks)) continue;
      const onError = (error: unknown): void => {
        const isTransient = !isCodedError(error) || error.canRetry;
        fetch.originFailure = { error, untilMs: isTransient ? clock.now() + ORIGIN_RETRY_MS : Infinity };
        fetch.hasOriginFailed = true;
        logger.warn('cannot read a segment from Glance', { image: label, error });
        onOriginFailure(fetch);
      };
      yield { origin, chunks, onError };
    }
  }

  return (stream) => {
    const { assignment, descriptor, isInMemory } = stream.plan;
    const { pack, segment } = assignment;
    const { signal } = stream.abort;
    const chunks = chunkSetOf(descriptor.chunkCount, stream.left(cache.present(pack)));
    if (assignment.source === undefined)
      return receiveFromOrigin({ cache, clock }, { descriptor, parts: originParts(pack, chunks) }, { signal });
    const source = client.members().get(assignment.source);
    if (!source) return undefined;
    const isUrgent = stream.plan.urgent.length > 0 || stream.isAwaited;
    const request = { source, descriptor, segment, chunks, isUrgent, skipsMissing: assignment.isFromPart };
    if (!isInMemory) return transfer.receive(request, { signal });
    return receiveInMemory(request, { signal, onPiece: (piece) => onUncached(stream, piece) });
  };
}
