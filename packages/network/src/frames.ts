/** Length-prefixed frames on a libp2p stream. As elsewhere in libp2p, the prefix is a varint. */
import type { Stream } from '@libp2p/interface';
import { SwarmError } from './swarm-error.ts';

/** Total bytes transferred on all of a network's streams, excluding encryption overhead and libp2p's own messages. */
export interface Traffic {
  sentBytes: number;
  receivedBytes: number;
}

export interface FrameEvents {
  /** Called with each frame's length before memory is allocated for it. Throw to reject the frame. */
  readonly onLength: (byteLength: number) => void;
  /** Called with each complete frame, which does not share memory with the input. */
  readonly onFrame: (frame: Uint8Array) => void;
}

const MAX_LENGTH_BYTES = 5;

/** Encodes each part as a frame and concatenates the frames. */
export function frames(...parts: readonly Uint8Array[]): Uint8Array {
  const bytes = Buffer.allocUnsafe(parts.reduce((sum, part) => sum + MAX_LENGTH_BYTES + part.length, 0));
  let at = 0;
  for (const part of parts) {
    let left = part.length;
    for (; left >= 0x80; left >>>= 7) bytes[at++] = left | 0x80;
    bytes[at++] = left;
    bytes.set(part, at);
    at += part.length;
  }
  return bytes.subarray(0, at);
}

/**
 * Returns a decoder that accepts a stream's bytes split at arbitrary boundaries. The decoder throws SWARM_BAD_MESSAGE
 * and any error thrown by the callbacks. libp2p's own decoder is unsuitable because it drops empty frames, applies the
 * same limit to all frames, and retains every received fragment.
 */
export function createFrameDecoder({ onLength, onFrame }: FrameEvents): (chunk: Uint8Array) => void {
  let length = 0;
  let lengthBytes = 0;
  let frame: Uint8Array | undefined;
  let filledBytes = 0;
  return (chunk) => {
    for (let at = 0; at < chunk.length;) {
      if (!frame) {
        const byte = chunk[at++] ?? 0;
        length += (byte & 0x7f) * 0x80 ** lengthBytes++;
        if (byte >= 0x80 && lengthBytes < MAX_LENGTH_BYTES) continue;
        if (byte >= 0x80) throw new SwarmError('SWARM_BAD_MESSAGE', 'invalid message length prefix');
        onLength(length);
        frame = new Uint8Array(length);
      }
      const part = chunk.subarray(at, at + length - filledBytes);
      frame.set(part, filledBytes);
      at += part.length;
      filledBytes += part.length;
      if (filledBytes < length) return;
      const whole = frame;
      frame = undefined;
      length = 0;
      lengthBytes = 0;
      filledBytes = 0;
      onFrame(whole);
    }
  };
}

/**
 * Delivers a stream's bytes to `onChunk`. `onEnd` is called exactly once, and never synchronously: after the last byte,
 * when the stream fails, or with the error that `onChunk` threw. No data is delivered after that.
 */
export function readStream(
  stream: Stream,
  traffic: Traffic,
  events: { readonly onChunk: (chunk: Uint8Array) => void; readonly onEnd: (error: Error) => void },
): void {
  let hasEnded = false;
  const end = (error: Error = ENDED): void => {
    if (hasEnded) return;
    hasEnded = true;
    events.onEnd(error);
  };
  stream.addEventListener('message', ({ data }) => {
    traffic.receivedBytes += data.byteLength;
    try {
      for (const chunk of data instanceof Uint8Array ? [data] : data) if (!hasEnded) events.onChunk(chunk);
    } catch (error) {
      end(error as Error);
    }
  });
  stream.addEventListener('end', () => end());
  if (stream.readableEnded) queueMicrotask(end);
}

/**
 * One instance is shared by all streams, because every stream ends with this error and capturing a stack trace is slow.
 */
export const ENDED: SwarmError = new SwarmError('SWARM_UNREACHABLE', 'the stream to the peer was closed', {
  canRetry: true,
});

/** Writes are split into parts of this size, so other streams on the connection wait for at most one part. */
const PART_BYTES = 64 * 1024;

/** Sends the bytes, respecting backpressure from the peer. Rejects with SWARM_UNREACHABLE if the stream closes. */
export async function writeStream(
  stream: Stream,
  traffic: Traffic,
  bytes: Uint8Array,
  onPart?: () => void,
): Promise<void> {
  for (let at = 0; at < bytes.length; at += PART_BYTES) {
    while (stream.writeStatus === 'writable' && (stream.writableNeedsDrain || stream.writeBufferLength > 0))
      await nextWriteEvent(stream);
    const part = bytes.subarray(at, at + PART_BYTES);
    if (!trySend(stream, traffic, part)) throw ENDED;
    onPart?.();
  }
}

/** Queues the bytes for sending. Returns false if the stream is closed. */
export function trySend(stream: Stream, traffic: Traffic, bytes: Uint8Array): boolean {
  try {
    stream.send(bytes);
  } catch {
    return false; // the stream is closed
  }
  traffic.sentBytes += bytes.length;
  return true;
}

const WRITE_EVENTS = ['drain', 'idle', 'close'] as const;

/** Replaces `onDrain()`, which only works once in libp2p 3.3. */
function nextWriteEvent(stream: Stream): Promise<void> {
  return new Promise((resolve) => {
    const wake = (): void => {
      for (const name of WRITE_EVENTS) stream.removeEventListener(name, wake);
      resolve();
    };
    for (const name of WRITE_EVENTS) stream.addEventListener(name, wake);
  });
}
