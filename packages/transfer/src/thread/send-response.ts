import type { Duplex } from 'node:stream';
import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { AWAITS_UPLOAD, countOf, increase, IS_QUOTA_LIMITED, PLAIN_BYTES, SENDING } from '../counters.ts';
import { WIRE_PLAIN, WIRE_ZSTD } from '../counters.ts';
import type { Counters } from '../counters.ts';
import type { BlockMemory } from '../block-memory.ts';
import { BLOCK_BYTES } from '../blocks.ts';
import type { FromThread, Grant, GrantRequest } from '../thread-protocol.ts';
import { returnBuffer } from './buffers.ts';
import type { Compressor, Link } from './compressor.ts';
import type { HostLimits } from './host-limits.ts';
import { absentBlock, readBlock } from './read-block.ts';
import type { OutgoingBlock } from './read-block.ts';

export interface ResponseDeps {
  readonly limits: Pick<HostLimits, 'upload' | 'admitsProbe'>;
  readonly compressor: Compressor;
  readonly memory: BlockMemory;
  /** Returns the number of responses that are currently sending a block, across all threads. */
  readonly sendingResponses: () => number;
  readonly clock: Clock;
  /** This thread's counters. */
  readonly counters: Counters;
  readonly post: (message: FromThread) => void;
}

/** A response that is being sent. Call `wake` after changing any field. */
export interface SegmentResponse {
  readonly request: Omit<GrantRequest, 'servedChunks'>;
  readonly peer: PeerId;
  readonly stream: Duplex;
  readonly link: Link;
  /** Aborts when the stream closes. */
  readonly signal: AbortSignal;
  /** The response can read files only while it holds a grant. */
  grant: Grant | undefined;
  isGrantRequested: boolean;
  isUrgent: boolean;
  /** The bytes granted by the quota. Undefined while the response is waiting for them. */
  quotaBytes: number | undefined;
  wake: () => void;
}

/** A promise means that the chunks are being read from disk. Try again once it resolves. */
type NextBlock = OutgoingBlock | Promise<void> | 'needsChunk' | 'needsGrant';

/** Resolves when the response is complete or its connection closes. */
export async function sendResponse(deps: ResponseDeps, response: SegmentResponse): Promise<void> {
  const { stream, request } = response;
  let servedChunks = 0;
  let mayLoad = true;

  while (!stream.destroyed) {
    const { grant } = response;
    const writes = grant?.segment?.arriving?.writes;
    // Read the counter before checking the chunks, so that a write in between is not missed.
    const seenWrites = writes ? Atomics.load(writes, 0) : 0;
    const next: NextBlock = grant ? nextBlock(deps, response, grant, { servedChunks, mayLoad }) : 'needsGrant';
    mayLoad = !(next instanceof Promise);
    if (next instanceof Promise) {
      await next;
      continue;
    }
    if (next === 'needsChunk' && writes) {
      await wokenOrWritten(response, writes, seenWrites);
      continue;
    }
    if (!grant || typeof next !== 'object') {
      response.grant = undefined;
      if (!response.isGrantRequested) deps.post({ ...request, servedChunks });
      response.isGrantRequested = true;
      await woken(response);
      continue;
    }
    if (next.isDamaged)
      deps.post({
        kind: 'damaged',
        id: request.id,
        chunks: grant.chunks.slice(servedChunks, servedChunks + next.chunkCount),
      });
    increase(deps.counters, SENDING, 1);
    await sendBlock(
      deps,
      response,
      deps.compressor.compress(response.link, next, deps.sendingResponses()),
      grant.counters,
    );
    increase(deps.counters, SENDING, -1);
    servedChunks += next.chunkCount;
    if (servedChunks === grant.chunks.length) break;
  }
}

/** Returns the block that follows the grant's first `servedChunks` chunks, or what the response must wait for. */
function nextBlock(
  { compressor, memory }: ResponseDeps,
  response: SegmentResponse,
  { chunks, segment }: Grant,
  { servedChunks, mayLoad }: { readonly servedChunks: number; readonly mayLoad: boolean },
): NextBlock {
  if (!segment) return absentBlock(chunks.length - servedChunks);
  const chunk = chunks[servedChunks] ?? 0;
  const { file } = segment;
  const target = segment.arriving?.target;
  const maxBytes = response.isUrgent ? compressor.urgentBlockBytes(response.link) : BLOCK_BYTES;
  const wanted = { chunks, at: servedChunks, maxBytes, mayLoad: mayLoad && !response.isUrgent };
  const holder = file?.isWritten[chunk] ? file : target?.isWanted[chunk] && target;
  if (holder) return readBlock(memory, segment, holder, wanted) ?? 'needsChunk';
  if (!segment.isFinal) return 'needsGrant';
  const end = chunks.findIndex((each, i) => i > servedChunks && (file?.isWritten[each] || target?.isWanted[each]));
  return absentBlock((end < 0 ? chunks.length : end) - servedChunks);
}

/** Like `woken`, but also resolves when `ArrivingFile.writes` changes from `seen`. */
async function wokenOrWritten(response: SegmentResponse, writes: Int32Array, seen: number): Promise<void> {
  const written = Promise.resolve(Atomics.waitAsync(writes, 0, seen).value);
  const result = await Promise.race([written, woken(response)]);
  // `Atomics.waitAsync` cannot be canceled, so notify to keep the pending wait from leaking. Other responses also wake
  // up, and then resume waiting.
  if (result === undefined) Atomics.notify(writes, 0);
}

function woken(response: SegmentResponse): Promise<void> {
  return new Promise((resolve) => (response.wake = resolve));
}

/** Sends a block in slices, as the quota and the upload limit allow. */
async function sendBlock(
  deps: ResponseDeps,
  response: SegmentResponse,
  block: OutgoingBlock,
  counters: Counters,
): Promise<void> {
  const { clock } = deps;
  const { upload } = deps.limits;
  const { stream, signal } = response;
  let limitMs = 0;
  const timed = async <T>(admission: Promise<T>): Promise<T> => {
    const startMs = clock.now();
    const result = await admission;
    limitMs += clock.now() - startMs;
    return result;
  };
  let at = 0;
  /** The offset up to which the upload limit has admitted bytes. */
  let admitted = 0;
  while (at < block.wireBytes) {
    if (at === admitted) {
      admitted += upload.slice(block.wireBytes - at);
      const limited = upload.take(admitted - at, { signal, isUrgent: response.isUrgent, owner: response.peer });
      if (limited) {
        counters[AWAITS_UPLOAD] = 1;
        await timed(limited.catch(() => {})); // the stream has closed
        counters[AWAITS_UPLOAD] = 0;
      }
    }
    const hasQuota = countOf(deps.counters, IS_QUOTA_LIMITED) > 0;
    const bytes = hasQuota ? await timed(takeQuota(deps, response, admitted - at)) : admitted - at;
    // Do not return the buffer to the pool if the stream has closed, because a pending write may still reference it.
    if (stream.destroyed) return;
    increase(counters, block.isFrame ? WIRE_ZSTD : WIRE_PLAIN, bytes);
    if (at + bytes === block.wireBytes) increase(counters, PLAIN_BYTES, block.plainBytes);
    await write(response, block.buffer.subarray(at, at + bytes));
    if (stream.destroyed) return;
    at += bytes;
  }
  deps.compressor.noteLimits({ ms: limitMs, bytes: block.wireBytes });
  returnBuffer(block.buffer);
}

/** Resolves when the stream has accepted the bytes or has closed. */
async function write(response: SegmentResponse, bytes: Uint8Array): Promise<void> {
  let isTaken = false;
  response.stream.write(bytes, () => {
    isTaken = true;
    response.wake();
  });
  while (!isTaken && !response.stream.destroyed) await woken(response);
}

async function takeQuota({ post }: ResponseDeps, response: SegmentResponse, maxBytes: number): Promise<number> {
  response.quotaBytes = undefined;
  post({ kind: 'take', id: response.request.id, maxBytes, isUrgent: response.isUrgent });
  while (response.quotaBytes === undefined && !response.stream.destroyed) await woken(response);
  return response.quotaBytes ?? 0;
}
