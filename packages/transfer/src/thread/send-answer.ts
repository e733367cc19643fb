import type { Duplex } from 'node:stream';
import type { Clock, RateLimit } from '@quarry/runtime';
import { countOf, increase, IS_QUOTA_LIMITED, PLAIN_BYTES, WIRE_PLAIN, WIRE_ZSTD } from '../counters.ts';
import type { Counters } from '../counters.ts';
import { BLOCK_BYTES } from '../records.ts';
import type { FromThread, Grant, GrantRequest } from '../thread-protocol.ts';
import { returnBuffer } from './buffers.ts';
import type { Compressor, Link } from './compressor.ts';
import { absentRecord, readRecord } from './read-record.ts';
import type { OutgoingRecord } from './read-record.ts';
import type { OpenTarget } from './target-writer.ts';

export interface AnswerDeps {
  readonly targets: ReadonlyMap<string, OpenTarget>;
  readonly upload: RateLimit;
  readonly compressor: Compressor;
  /** The answers that send a record now. */
  readonly sending: Set<Answer>;
  readonly clock: Clock;
  /** The counters of the thread. */
  readonly counters: Counters;
  readonly post: (message: FromThread) => void;
}

/** An answer that is being sent. Code that changes a field calls `wake`. */
export interface Answer {
  readonly request: Omit<GrantRequest, 'answered'>;
  readonly stream: Duplex;
  readonly link: Link;
  /** Aborts when the stream has closed. */
  readonly signal: AbortSignal;
  /** The answer reads files only while it has a grant. */
  grant: Grant | undefined;
  isGrantRequested: boolean;
  isUrgent: boolean;
  /** Bytes that the quota has admitted. Undefined while the answer waits for them. */
  quotaBytes: number | undefined;
  wake: () => void;
}

/** Resolves when the answer is complete, or when its connection is closed. */
export async function sendAnswer(deps: AnswerDeps, answer: Answer): Promise<void> {
  const { stream, request } = answer;
  let answered = 0;
  /** The download whose chunks this answer forwards. When it ends, the grant is stale: it lacks the last chunks. */
  let followed: OpenTarget | undefined;
  const wake = (): void => answer.wake();

  const nextRecord = ({ chunks, segment }: Grant): OutgoingRecord | 'needsChunk' | 'needsGrant' => {
    if (!segment) return absentRecord(chunks.length - answered);
    const chunk = chunks[answered] ?? 0;
    const { file } = segment;
    const maxBytes = answer.isUrgent ? deps.compressor.urgentRecordBytes(answer.link) : BLOCK_BYTES;
    const wanted = { chunks, at: answered, maxBytes };
    if (file?.isWritten[chunk]) return readRecord(segment, file, wanted);
    const open = deps.targets.get(segment.key);
    if (open?.target.isWanted[chunk]) {
      followed = open;
      return open.target.isWritten[chunk] ? readRecord(segment, open.target, wanted) : 'needsChunk';
    }
    const isGrantStale = followed !== undefined && !followed.isOpen;
    if (!segment.isFinal || isGrantStale) return 'needsGrant';
    const end = chunks.findIndex((each, i) => i > answered && (file?.isWritten[each] || open?.target.isWanted[each]));
    return absentRecord((end < 0 ? chunks.length : end) - answered);
  };
  const requestGrant = (): void => {
    answer.grant = undefined;
    if (answer.isGrantRequested) return;
    answer.isGrantRequested = true;
    followed?.waiters.delete(wake);
    followed = undefined;
    deps.post({ ...request, answered });
  };

  while (!stream.destroyed) {
    const { grant } = answer;
    const next = grant && nextRecord(grant);
    if (!grant || typeof next !== 'object') {
      if (next === 'needsChunk') followed?.waiters.add(wake);
      else requestGrant();
      await woken(answer);
      continue;
    }
    if (next.isDamaged)
      deps.post({ kind: 'damaged', id: request.id, chunks: grant.chunks.slice(answered, answered + next.chunkCount) });
    deps.sending.add(answer);
    await sendRecord(deps, answer, deps.compressor.compress(answer.link, next, deps.sending.size), grant.counters);
    deps.sending.delete(answer);
    answered += next.chunkCount;
    if (answered === grant.chunks.length) break;
  }
  followed?.waiters.delete(wake);
}

function woken(answer: Answer): Promise<void> {
  return new Promise((resolve) => (answer.wake = resolve));
}

/** Sends a record in the slices that the quota and the limit admit. */
async function sendRecord(deps: AnswerDeps, answer: Answer, record: OutgoingRecord, counters: Counters): Promise<void> {
  const { upload, clock } = deps;
  const { stream, signal } = answer;
  let limitMs = 0;
  const timed = async <T>(admission: Promise<T>): Promise<T> => {
    const startMs = clock.now();
    const result = await admission;
    limitMs += clock.now() - startMs;
    return result;
  };
  let at = 0;
  /** The end of the bytes that the upload limit has admitted. */
  let admitted = 0;
  while (at < record.wireBytes) {
    if (at === admitted) {
      admitted += upload.slice(record.wireBytes - at);
      const limited = upload.take(admitted - at, { signal, isUrgent: answer.isUrgent, owner: answer.request.peer });
      if (limited) await timed(limited.catch(() => {})); // the stream has closed
    }
    const hasQuota = countOf(deps.counters, IS_QUOTA_LIMITED) > 0;
    const bytes = hasQuota ? await timed(takeQuota(deps, answer, admitted - at)) : admitted - at;
    // The buffer of a closed stream is not used again, because a write may still refer to it.
    if (stream.destroyed) return;
    increase(counters, record.isFrame ? WIRE_ZSTD : WIRE_PLAIN, bytes);
    if (at + bytes === record.wireBytes) increase(counters, PLAIN_BYTES, record.plainBytes);
    await write(answer, record.buffer.subarray(at, at + bytes));
    if (stream.destroyed) return;
    at += bytes;
  }
  deps.compressor.noteLimits({ ms: limitMs, bytes: record.wireBytes });
  returnBuffer(record.buffer);
}

/** Resolves when the stream has taken the bytes, or has closed. */
async function write(answer: Answer, bytes: Uint8Array): Promise<void> {
  let isWritten = false;
  answer.stream.write(bytes, () => {
    isWritten = true;
    answer.wake();
  });
  while (!isWritten && !answer.stream.destroyed) await woken(answer);
}

async function takeQuota({ post }: AnswerDeps, answer: Answer, maxBytes: number): Promise<number> {
  answer.quotaBytes = undefined;
  post({ kind: 'take', id: answer.request.id, maxBytes, isUrgent: answer.isUrgent });
  while (answer.quotaBytes === undefined && !answer.stream.destroyed) await woken(answer);
  return answer.quotaBytes ?? 0;
}
