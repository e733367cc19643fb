import type { Duplex } from 'node:stream';
import type { RateLimit } from '@quarry/runtime';
import { countOf, increase, IS_QUOTA_LIMITED, PLAIN_BYTES, WIRE_PLAIN, WIRE_ZSTD } from '../counters.ts';
import type { Counters } from '../counters.ts';
import type { FromThread, Grant, GrantRequest } from '../thread-protocol.ts';
import { returnBuffer } from './buffers.ts';
import { absentRecord, readRecord } from './read-record.ts';
import type { OutgoingRecord } from './read-record.ts';
import type { OpenRoom } from './room-writer.ts';

export interface AnswerDeps {
  readonly rooms: ReadonlyMap<string, OpenRoom>;
  readonly upload: RateLimit;
  /** The counters of the thread. */
  readonly counters: Counters;
  readonly post: (message: FromThread) => void;
}

/** An answer that is being sent. Code that changes a field calls `wake`. */
export interface Answer {
  readonly request: Omit<GrantRequest, 'answered'>;
  readonly stream: Duplex;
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
  let followed: OpenRoom | undefined;
  const wake = (): void => answer.wake();

  /** Returns undefined if the answer must wait. */
  const nextRecord = ({ chunks, segment }: Grant): OutgoingRecord | undefined => {
    if (!segment) return absentRecord(chunks.length - answered);
    const chunk = chunks[answered] ?? 0;
    const { file } = segment;
    if (file?.isWritten[chunk]) return readRecord(segment, file, chunks, answered);
    const open = deps.rooms.get(segment.key);
    if (open?.room.isWanted[chunk]) {
      followed = open;
      if (open.room.isWritten[chunk]) return readRecord(segment, open.room, chunks, answered);
      open.waiters.add(wake);
    } else if (segment.isFinal && followed?.isOpen !== false) {
      const end = chunks.findIndex((each, i) => i > answered && (file?.isWritten[each] || open?.room.isWanted[each]));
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
      await sendRecord(deps, answer, record, grant.counters);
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
  const { upload } = deps;
  const { stream, signal } = answer;
  for (let at = 0; at < record.wireBytes; ) {
    let bytes = upload.slice(record.wireBytes - at);
    const limited = upload.take(bytes, { signal, isUrgent: answer.isUrgent });
    if (limited) await limited.catch(() => {}); // the stream has closed
    for (const end = at + bytes; at < end; at += bytes) {
      bytes = countOf(deps.counters, IS_QUOTA_LIMITED) ? await takeQuota(deps, answer, end - at) : end - at;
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
  returnBuffer(record.buffer);
}

async function takeQuota({ post }: AnswerDeps, answer: Answer, maxBytes: number): Promise<number> {
  answer.quotaBytes = undefined;
  post({ kind: 'take', id: answer.request.id, maxBytes, isUrgent: answer.isUrgent });
  while (answer.quotaBytes === undefined && !answer.stream.destroyed) await woken(answer);
  return answer.quotaBytes ?? 0;
}
