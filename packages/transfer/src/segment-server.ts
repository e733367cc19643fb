import { addChunk, checkPackProof, createChunkSet, hasChunk, segmentChunks, segmentCount } from '@quarry/content';
import type { ChunkFile, ChunkFiles, PackDescriptor, PackId, PeerId } from '@quarry/content';
import { errorCode, messageOf } from '@quarry/runtime';
import type { Arrivals } from './arrivals.ts';
import { layoutOf, segmentKey } from './segment-layout.ts';
import { chunkRequest, chunksOfMask } from './segment-messages.ts';
import type { ChunkRequest } from './segment-messages.ts';
import type { GrantedSegment, GrantRequest, SenderEvent } from './thread-protocol.ts';
import type { TrafficTable } from './traffic.ts';
import type { TransferDeps } from './transfer-service.ts';
import type { TransferThread } from './transfer-thread.ts';

/** The main thread's part of sending: it checks the access, and gives the file handle to the thread. */
export interface SegmentServer {
  handle(event: SenderEvent): void;
  handleThreadExit(): void;
  /** Makes the answers from this pack ask again, because chunks have become absent. */
  recall(pack: PackId): void;
}

export interface ServerDeps extends Pick<TransferDeps, 'store' | 'admits' | 'quota' | 'clock' | 'logger'> {
  readonly self: PeerId;
  readonly files: ChunkFiles;
  readonly thread: Pick<TransferThread, 'send'>;
  readonly arrivals: Arrivals;
  readonly traffic: TrafficTable;
}

/** Time that a request waits for chunks that are neither present nor arriving. Their stream may be about to begin. */
const GRACE_MS = 2000;
/** A grant is recalled after this time, so that a peer that does not read cannot prevent the eviction of a pack. */
const GRANT_MS = 10_000;

interface Answer {
  readonly id: number;
  readonly peer: PeerId;
  readonly request: ChunkRequest;
  readonly chunks: readonly number[];
  readonly counted: ReturnType<TrafficTable['begin']>;
  readonly ended: AbortController;
  descriptor?: PackDescriptor;
  hasDamage?: boolean;
  graceEndMs?: number | undefined;
  /** Set while the thread has a grant. */
  returnGrant?: (() => void) | undefined;
}

export function createSegmentServer(deps: ServerDeps): SegmentServer {
  const { thread, logger } = deps;
  const answers = new Map<number, Answer>();

  const refuse = (id: number, error: unknown): void => {
    if (answers.get(id)?.ended.signal.aborted === false)
      logger.debug('refused a request for a segment', { peer: answers.get(id)?.peer, error: messageOf(error) });
    thread.send({ kind: 'refuse', id });
  };
  const begin = ({ id, peer, isLibp2p, request: bytes }: GrantRequest): Answer => {
    const request = chunkRequest.decode(bytes);
    const chunks = chunksOfMask(request.mask);
    if (chunks.length === 0) throw new RangeError('it names no chunk');
    const counted = deps.traffic.begin({ peer, direction: 'sentBytes', isLibp2p });
    const answer = { id, peer, request, chunks, counted, ended: new AbortController() };
    answers.set(id, answer);
    return answer;
  };
  const end = (answer: Answer): void => {
    answers.delete(answer.id);
    answer.returnGrant?.();
    answer.ended.abort(ENDED);
    answer.counted.end();
  };
  const handle = async (event: SenderEvent): Promise<void> => {
    const { id } = event;
    const answer = answers.get(id);
    if (event.kind === 'request') {
      answer?.returnGrant?.();
      await grant(deps, answer ?? begin(event), event.answered);
    } else if (!answer) return;
    else if (event.kind === 'served') end(answer);
    else if (event.kind === 'returned') answer.returnGrant?.();
    else if (event.kind === 'damaged') await dropDamaged(deps, answer, event.chunks);
    else {
      const { maxBytes, isUrgent } = event;
      const options = { signal: answer.ended.signal, isUrgent, owner: answer.peer };
      const bytes = deps.quota?.isLimited() ? await deps.quota.take(maxBytes, options) : maxBytes;
      thread.send({ kind: 'quota', id, bytes });
    }
  };

  return {
    handle: (event) => void handle(event).catch((error: unknown) => refuse(event.id, error)),
    handleThreadExit: () => answers.forEach(end),
    recall(pack) {
      for (const { id, request, returnGrant } of answers.values())
        if (returnGrant && request.pack === pack) thread.send({ kind: 'recall', id });
    },
  };
}

/** The reason for all aborts. The default reason would record a stack trace for each request. */
const ENDED = new Error('the answer has ended');

/** Waits until the next chunk can be answered, and sends a grant. Resolves when the thread has returned the grant. */
async function grant(deps: ServerDeps, answer: Answer, answered: number): Promise<void> {
  const { store, thread, clock } = deps;
  const { id, chunks, request } = answer;
  const { descriptor, isFinal } = await untilAnswerable(deps, answer, chunks[answered] ?? 0);
  const send = (segment: GrantedSegment | undefined, recalled?: AbortSignal): Promise<void> =>
    new Promise((resolve) => {
      if (answer.ended.signal.aborted) return resolve();
      const recall = (): void => thread.send({ kind: 'recall', id });
      const cancelTimer = clock.after(GRANT_MS, recall);
      answer.returnGrant = () => {
        answer.returnGrant = undefined;
        cancelTimer();
        recalled?.removeEventListener('abort', recall);
        resolve();
      };
      const { counters } = answer.counted;
      const { isUrgent, linkBytesPerSecond } = request;
      thread.send({ kind: 'grant', id, grant: { chunks, isUrgent, linkBytesPerSecond, counters, segment } });
      if (recalled?.aborted) recall();
      else recalled?.addEventListener('abort', recall, { once: true });
    });
  const present = descriptor && store.present(request.pack);
  if (!descriptor || !present) return await send(undefined);

  const run = segmentChunks(descriptor.chunkCount, request.segment);
  const key = segmentKey(request.pack, request.segment);
  const segment = { key, layout: layoutOf(descriptor, run), isChecked: request.isChecked, isFinal, file: undefined };
  const stored = chunks.slice(answered).filter((chunk) => hasChunk(present, run.first + chunk));
  if (stored.length === 0) return await send(segment);
  const read = (file: ChunkFile, { signal }: { readonly signal: AbortSignal }) => send({ ...segment, file }, signal);
  if (await deps.files.read(request.pack, run, read)) return;
  await dropDamaged(deps, answer, stored);
  await send({ ...segment, isFinal: true });
}

/**
 * Resolves when the chunk is present or arrives in the thread, or when the grace time has ended (`isFinal`). There is
 * no descriptor if the pack is unknown or the peer may not read it. These two cases take the same time.
 */
async function untilAnswerable(
  deps: ServerDeps,
  answer: Answer,
  chunk: number,
): Promise<{ readonly descriptor: PackDescriptor | undefined; readonly isFinal: boolean }> {
  const { store, arrivals, clock } = deps;
  const { peer, request, chunks } = answer;
  const { pack, segment } = request;
  const graceMs = request.skipsMissing ? 0 : GRACE_MS;
  for (;;) {
    if (!deps.admits(peer)) throw new RangeError('the peer is not admitted');
    const descriptor = mayRead(deps, answer) ? (answer.descriptor ?? (await store.findPack(pack))) : undefined;
    let isArriving = false;
    if (descriptor) {
      answer.descriptor = descriptor;
      const { first, count } = segmentChunks(descriptor.chunkCount, segment);
      if (segment >= segmentCount(descriptor.chunkCount) || (chunks.at(-1) ?? 0) >= count)
        throw new RangeError('it names chunks that do not exist');
      const present = store.present(pack);
      const stream = present && arrivals.streams.get(segmentKey(pack, segment));
      isArriving = stream !== undefined && hasChunk(stream.chunks, first + chunk) && stream.isWanted?.[chunk] !== 0;
      if (isArriving) answer.graceEndMs = undefined;
      if ((present && hasChunk(present, first + chunk)) || (isArriving && stream?.isWanted))
        return { descriptor, isFinal: false };
    }
    let leftMs = GRANT_MS;
    if (!isArriving) {
      answer.graceEndMs ??= clock.now() + graceMs;
      leftMs = answer.graceEndMs - clock.now();
    }
    if (leftMs <= 0) return { descriptor, isFinal: true };
    await arrivals.changed(pack, leftMs, { signal: answer.ended.signal });
  }
}

function mayRead({ store, self }: ServerDeps, { peer, request }: Answer): boolean {
  const access = store.access(request.pack);
  if (access?.kind !== 'secret') return access?.kind === 'open';
  return checkPackProof(request.proof, access.secret, { requester: peer, server: self });
}

async function dropDamaged({ store, logger }: ServerDeps, answer: Answer, chunks: readonly number[]): Promise<void> {
  const { descriptor, request } = answer;
  if (!descriptor) return;
  const { first } = segmentChunks(descriptor.chunkCount, request.segment);
  const damaged = createChunkSet(descriptor.chunkCount);
  for (const chunk of chunks) addChunk(damaged, first + chunk);
  if (!answer.hasDamage)
    logger.warn('deleted chunks from the store that are damaged, or whose file has changed', { pack: request.pack });
  answer.hasDamage = true;
  await store.dropChunks(request.pack, damaged).catch((error: unknown) => {
    logger.warn('could not save that damaged chunks are absent', { pack: request.pack, error: errorCode(error) });
  });
}
