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
  /** The stream that delivered earlier chunks. Its later chunks are present when it ends, but not in an old grant. */
  let followed: OpenTarget | undefined;
  const wake = (): void => answer.wake();

  /** Returns undefined if the answer must wait. */
  const nextRecord = ({ chunks, segment }: Grant): OutgoingRecord | undefined => {
    if (!segment) return absentRecord(chunks.length - answered);
    const chunk = chunks[answered] ?? 0;
    const { file } = segment;
    const maxBytes = answer.isUrgent ? deps.compressor.urgentRecordBytes(answer.link) : BLOCK_BYTES;
    const wanted = { chunks, at: answered, maxBytes };
    if (file?.isWritten[chunk]) return readRecord(segment, file, wanted);
    const open = deps.targets.get(segment.key);
    if (open?.target.isWanted[chunk]) {
      followed = open;
      if (open.target.isWritten[chunk]) return readRecord(segment, open.target, wanted);
      open.waiters.add(wake);
    } else if (segment.isFinal && followed?.isOpen !== false) {
      const end = chunks.findIndex((each, i) => i > answered && (file?.isWritten[each] || open?.target.isWanted[each]));
      return absentRecord((end < 0 ? chunks.length : end) - answered);
    } else answer.grant = undefined;
    return undefined;
  };

  while (!stream.destroyed) {
    const { grant } = answer;
    const record = grant && nextRecord(grant);
    if (grant && record) {
      const chunks = record.isDamaged && grant.chunks.slice(answered, answered + record.chunkCount);
      if (chunks) deps.post({ kind: 'damaged', id: request.id, chunks });
      deps.sending.add(answer);
      await sendRecord(deps, answer, deps.compressor.compress(answer.link, record, deps.sending.size), grant.counters);
      deps.sending.delete(answer);
      answered += record.chunkCount;
      if (answered === grant.chunks.length) break;
      continue;
    }
    if (!answer.grant && !answer.isGrantRequested) {
      answer.isGrantRequested = true;
      followed?.waiters.delete(wake);
      followed = undefined;
      deps.post({ ...request, answered });
    }
    await woken(answer);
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
  for (let at = 0; at < record.wireBytes; ) {
    let bytes = upload.slice(record.wireBytes - at);
    const limited = upload.take(bytes, { signal, isUrgent: answer.isUrgent, owner: answer.request.peer });
    if (limited) await timed(limited.catch(() => {})); // the stream has closed
    for (const end = at + bytes; at < end; at += bytes) {
      bytes = countOf(deps.counters, IS_QUOTA_LIMITED) ? await timed(takeQuota(deps, answer, end - at)) : end - at;
      // The buffer of a closed stream is not used again, because a write may still refer to it.
      if (stream.destroyed) return;
      increase(counters, record.isFrame ? WIRE_ZSTD : WIRE_PLAIN, bytes);
      if (at + bytes === record.wireBytes) increase(counters, PLAIN_BYTES, record.plainBytes);
      let isWritten = false;
      stream.write(record.buffer.subarray(at, at + bytes), () => {
        isWritten = true;
        answer.wake();
      });
      while (!isWritten && !stream.destroyed) await woken(answer);
      if (stream.destroyed) return;
    }
  }
  deps.compressor.noteLimits({ ms: limitMs, bytes: record.wireBytes });
  returnBuffer(record.buffer);
}

async function takeQuota({ post }: AnswerDeps, answer: Answer, maxBytes: number): Promise<number> {
  answer.quotaBytes = undefined;
  post({ kind: 'take', id: answer.request.id, maxBytes, isUrgent: answer.isUrgent });
  while (answer.quotaBytes === undefined && !answer.stream.destroyed) await woken(answer);
  return answer.quotaBytes ?? 0;
}
