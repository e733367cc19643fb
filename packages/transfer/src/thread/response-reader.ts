import { freeBytes } from '@quarry/content/chunk-bytes';
import { copyBytes } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { increase, WIRE_PLAIN, WIRE_ZSTD } from '../counters.ts';
import { ABSENT, BLOCK_BYTES, FRAME, HEAD_BYTES, PLAIN } from '../blocks.ts';
import { bytesOf } from '../segment-layout.ts';
import type { ReceiveJob } from '../thread-protocol.ts';
import type { TargetWriter } from './target-writer.ts';

export type ResponseEnd = 'complete' | 'absent' | 'mismatch' | 'broken';

/**
 * Parses the blocks of a response and passes their chunks to the target writer. `read` and `close` throw on file
 * errors.
 */
export interface ResponseReader {
  /** Consumes the next bytes from the connection. Returns the outcome once the response has ended. */
  read(bytes: Buffer, length: number): ResponseEnd | undefined;
  /** Whether a block has been partially received. */
  isWithinBlock(): boolean;
  /** Writes the verified chunks of an incomplete block. Call this once, at the end. */
  close(): void;
}

/** If a block takes longer than this to arrive, its verified chunks are written without waiting for the rest. */
const MAX_DELAY_MS = 10;

export function createResponseReader(
  { layout, target, counters }: Pick<ReceiveJob, 'layout' | 'target' | 'counters'>,
  writer: TargetWriter,
  clock: Clock,
): ResponseReader {
  const chunks = [...target.isWanted.keys()].filter((chunk) => target.isWanted[chunk]);
  /**
   * Indexes into `chunks`: the first unwritten chunk, the first unverified chunk, and the first chunk after the current
   * block.
   */
  let written = 0;
  let verified = 0;
  let blockEnd = 0;
  /** The body of the current block, and the number of its bytes that are written, verified, received and expected. */
  let body: Buffer | undefined;
  let writtenBytes = 0;
  let verifiedBytes = 0;
  let filled = 0;
  let bodyBytes = 0;
  let head = 0;
  let headBytes = 0;
  let isFrame = false;
  let hasAbsent = false;
  let writtenAtMs = clock.now();

  const flush = (): void => {
    const from = written;
    const offset = writtenBytes;
    written = verified;
    writtenBytes = verifiedBytes;
    writtenAtMs = clock.now();
    if (body && from < verified) writer.write(chunks.slice(from, verified), body, offset);
  };
  const endBlock = (): ResponseEnd | undefined => {
    if (body) writer.returnBuffer(body);
    body = undefined;
    written = blockEnd;
    verified = blockEnd;
    head = 0;
    headBytes = 0;
    writtenBytes = 0;
    verifiedBytes = 0;
    filled = 0;
    bodyBytes = 0;
    if (blockEnd < chunks.length) return undefined;
    return hasAbsent ? 'absent' : 'complete';
  };
  const beginBlock = (kind: number, number: number): ResponseEnd | undefined => {
    isFrame = kind === FRAME;
    increase(counters, isFrame ? WIRE_ZSTD : WIRE_PLAIN, HEAD_BYTES);
    blockEnd = verified + (isFrame ? 0 : number);
    if (number === 0 || blockEnd > chunks.length) return 'broken';
    if (kind === ABSENT) {
      hasAbsent = true;
      return endBlock();
    }
    if (kind === PLAIN) for (let i = verified; i < blockEnd; i += 1) bodyBytes += bytesOf(layout, chunks[i] ?? 0);
    else if (isFrame) bodyBytes = number;
    else return 'broken';
    if (bodyBytes > BLOCK_BYTES) return 'broken';
    body = writer.takeBuffer();
    return undefined;
  };
  /** Decompresses the frame in place. Returns false unless its size matches a run of the next requested chunks. */
  const unpackFrame = (bytes: Buffer): boolean => {
    const plain = writer.decode(bytes.subarray(0, filled));
    if (!plain) return false;
    copyBytes(plain, bytes, 0);
    filled = plain.length;
    freeBytes(plain);
    for (bodyBytes = 0; bodyBytes < filled && blockEnd < chunks.length; blockEnd += 1)
      bodyBytes += bytesOf(layout, chunks[blockEnd] ?? 0);
    return filled > 0 && bodyBytes === filled;
  };
  const readBody = (bytes: Buffer): ResponseEnd | undefined => {
    if (isFrame && filled < bodyBytes) return undefined;
    if (isFrame && !unpackFrame(bytes)) return 'broken';
    const before = verified;
    for (; verified < blockEnd; verified += 1) {
      const chunk = chunks[verified] ?? 0;
      if (filled < verifiedBytes + bytesOf(layout, chunk)) break;
      if (!writer.verify(chunk, bytes, verifiedBytes)) return 'mismatch';
      verifiedBytes += bytesOf(layout, chunk);
    }
    if (verified === before) return undefined;
    if (verified === blockEnd || clock.now() - writtenAtMs > MAX_DELAY_MS) flush();
    return verified === blockEnd ? endBlock() : undefined;
  };

  return {
    read(bytes, length) {
      for (let at = 0; at < length;) {
        let end: ResponseEnd | undefined;
        if (body) {
          const taken = Math.min(length - at, bodyBytes - filled);
          bytes.copy(body, filled, at, at + taken); // `set` is eight times slower on shared memory
          increase(counters, isFrame ? WIRE_ZSTD : WIRE_PLAIN, taken);
          filled += taken;
          at += taken;
          end = readBody(body);
        } else {
          head = (head << 8) | (bytes[at] ?? 0);
          at += 1;
          headBytes += 1;
          if (headBytes === HEAD_BYTES) end = beginBlock(head >>> 24, head & 0xffffff);
        }
        if (end) return at < length && end !== 'mismatch' ? 'broken' : end;
      }
      return undefined;
    },
    isWithinBlock: () => headBytes > 0,
    close() {
      try {
        flush();
      } finally {
        endBlock();
      }
    },
  };
}
