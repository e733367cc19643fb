import { addChunk, checkPackProof, createChunkSet, hasChunk, segmentChunks, segmentCount } from '@quarry/content';
import type { ChunkFile, ChunkFiles, PackDescriptor, PeerId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Arrivals } from './arrivals.ts';
import type { Client } from './client-table.ts';
import { layoutOf, segmentKey } from './segment-layout.ts';
import type { ChunkRequest } from './segment-messages.ts';
import type { GrantedSegment } from './thread-protocol.ts';
import type { TrafficTable } from './traffic.ts';
import type { TransferDeps } from './transfer-service.ts';

export interface GrantDeps extends Pick<TransferDeps, 'cache' | 'admits' | 'clock' | 'logger'> {
  readonly self: PeerId;
  readonly files: ChunkFiles;
  readonly arrivals: Arrivals;
}

/** How long a request waits for chunks that are neither cached nor arriving, in case their stream is about to start. */
const GRACE_MS = 2000;
/**
 * A thread's grant to read a pack's file is recalled after this long, so a peer that stops reading cannot block the
 * pack's eviction.
 */
const GRANT_MS = 10_000;

/** The main thread's state for a response to another host. */
export interface SegmentResponse {
  readonly id: number;
  readonly peer: PeerId;
  readonly client: Client;
  readonly request: ChunkRequest;
  readonly chunks: readonly number[];
  readonly counted: ReturnType<TrafficTable['begin']>;
  readonly ended: AbortController;
  /** Whether the client requested urgent priority, and whether it was granted. */
  wantsUrgency: boolean;
  isUrgent: boolean;
  descriptor?: PackDescriptor;
  hasDamage?: boolean;
  graceEndMs?: number | undefined;
  /** Set while the thread holds a grant. */
  returnGrant?: (() => void) | undefined;
}

type CachedSegment = Omit<GrantedSegment, 'arriving'>;

/**
 * Waits until the next chunk can be served, then sends the thread a grant. Resolves when the thread returns the grant.
 */
export async function grantChunks(deps: GrantDeps, response: SegmentResponse, servedChunks: number): Promise<void> {
  const { cache } = deps;
  const { chunks, request } = response;
  const { descriptor, isFinal } = await untilServable(deps, response, chunks[servedChunks] ?? 0);
  const send = (segment: CachedSegment | undefined, recalled?: AbortSignal): Promise<void> =>
    sendGrant(deps, response, segment, recalled);
  const present = descriptor && cache.present(request.pack);
  if (!descriptor || !present) return await send(undefined);

  const run = segmentChunks(descriptor.chunkCount, request.segment);
  const segment = { layout: layoutOf(descriptor, run), isChecked: request.isChecked, isFinal, file: undefined };
  const cached = chunks.slice(servedChunks).filter((chunk) => hasChunk(present, run.first + chunk));
  if (cached.length === 0) return await send(segment);
  const read = (file: ChunkFile, { signal }: { readonly signal: AbortSignal }) => send({ ...segment, file }, signal);
  if (await deps.files.read(request.pack, run, read)) return;
  await dropDamaged(deps, response, cached);
  await send({ ...segment, isFinal: true });
}

/**
 * Sends a grant, including the file into which the segment is currently arriving, if any. Resolves when the thread
 * returns the grant.
 */
function sendGrant(
  { arrivals, clock }: GrantDeps,
  response: SegmentResponse,
  cached: CachedSegment | undefined,
  recalled: AbortSignal | undefined,
): Promise<void> {
  if (response.ended.signal.aborted) return Promise.resolve();
  const { id, chunks, request, client, counted } = response;
  const relayed = cached && arrivals.streams.get(segmentKey(request.pack, request.segment))?.relayed;
  const returned = Promise.withResolvers<void>();
  const recall = (): void => client.thread.send({ kind: 'recall', id });
  const recallFile = (): Promise<void> => {
    recall();
    return returned.promise;
  };
  const cancelTimer = clock.after(GRANT_MS, recall);
  relayed?.recalls.add(recallFile);
  response.returnGrant = () => {
    response.returnGrant = undefined;
    cancelTimer();
    relayed?.recalls.delete(recallFile);
    recalled?.removeEventListener('abort', recall);
    returned.resolve();
  };
  const segment = cached && { ...cached, arriving: relayed?.file };
  const grant = { chunks, linkBytesPerSecond: request.linkBytesPerSecond, counters: counted.counters, segment };
  client.thread.send({ kind: 'grant', id, grant });
  if (recalled?.aborted) recall();
  else recalled?.addEventListener('abort', recall, { once: true });
  return returned.promise;
}

/**
 * Resolves when the chunk is cached or being received by a thread, or when the grace period expires (`isFinal`). The
 * descriptor is undefined if the pack is unknown or the peer is not allowed to read it. Those two cases take equally
 * long, so the peer cannot tell whether a private pack exists.
 */
async function untilServable(
  deps: GrantDeps,
  response: SegmentResponse,
  chunk: number,
): Promise<{ readonly descriptor: PackDescriptor | undefined; readonly isFinal: boolean }> {
  const { cache, arrivals, clock } = deps;
  const { peer, request, chunks } = response;
  const { pack, segment } = request;
  const graceMs = request.skipsMissing ? 0 : GRACE_MS;
  for (;;) {
    if (!deps.admits(peer)) throw new RangeError('the peer is not allowed to read from this host');
    const descriptor = mayRead(deps, response) ? (response.descriptor ?? (await cache.findPack(pack))) : undefined;
    let isArriving = false;
    if (descriptor) {
      response.descriptor = descriptor;
      const { first, count } = segmentChunks(descriptor.chunkCount, segment);
      if (segment >= segmentCount(descriptor.chunkCount) || (chunks.at(-1) ?? 0) >= count)
        throw new RangeError('the request refers to chunks that do not exist');
      const present = cache.present(pack);
      const stream = present && arrivals.streams.get(segmentKey(pack, segment));
      const isWanted = stream?.relayed?.file.target.isWanted;
      isArriving = stream !== undefined && hasChunk(stream.chunks, first + chunk) && isWanted?.[chunk] !== 0;
      if (isArriving) response.graceEndMs = undefined;
      if ((present && hasChunk(present, first + chunk)) || (isArriving && isWanted))
        return { descriptor, isFinal: false };
    }
    let leftMs = GRANT_MS;
    if (!isArriving) {
      response.graceEndMs ??= clock.now() + graceMs;
      leftMs = response.graceEndMs - clock.now();
    }
    if (leftMs <= 0) return { descriptor, isFinal: true };
    await arrivals.changed(pack, leftMs, { signal: response.ended.signal });
  }
}

function mayRead({ cache, self }: GrantDeps, { peer, request }: SegmentResponse): boolean {
  const access = cache.access(request.pack);
  if (access?.kind !== 'secret') return access?.kind === 'open';
  return checkPackProof(request.proof, access.secret, { requester: peer, server: self });
}

/** Drops damaged chunks of the response's segment from the cache. `chunks` are relative to the start of the segment. */
export async function dropDamaged(
  { cache, logger }: GrantDeps,
  response: SegmentResponse,
  chunks: readonly number[],
): Promise<void> {
  const { descriptor, request } = response;
  if (!descriptor) return;
  const { first } = segmentChunks(descriptor.chunkCount, request.segment);
  const damaged = createChunkSet(descriptor.chunkCount);
  for (const chunk of chunks) addChunk(damaged, first + chunk);
  if (!response.hasDamage)
    logger.warn('dropped cached chunks that are damaged or whose file has changed', { pack: request.pack });
  response.hasDamage = true;
  await cache.dropChunks(request.pack, damaged).catch((error: unknown) => {
    logger.warn('cannot persist the removal of damaged chunks', { pack: request.pack, error: errorCode(error) });
  });
}
