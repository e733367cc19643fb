/** Frames on a stream of libp2p. A frame is its length as a varint, and then its bytes, as everywhere in libp2p. */
import type { Stream } from '@libp2p/interface';
import { SwarmError } from './swarm-error.ts';

/** Bytes that all streams of a network have carried, without encryption and libp2p's own messages. */
export interface Traffic {
  sentBytes: number;
  receivedBytes: number;
}

export interface FrameEvents {
  /** Called with the length of each frame before it takes memory. Throws to refuse the frame. */
  readonly onLength: (byteLength: number) => void;
  /** The frame has its own memory. */
  readonly onFrame: (frame: Uint8Array) => void;
}

const MAX_LENGTH_BYTES = 5;

/** The parts one after the other, each as a frame. */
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
 * Returns a function that takes the bytes of a stream, split in any way. It throws what the events throw, and
 * SWARM_BAD_MESSAGE. libp2p's decoder drops empty frames, has one limit for all frames, and keeps each received part.
 */
export function createFrameDecoder({ onLength, onFrame }: FrameEvents): (chunk: Uint8Array) => void {
  let length = 0;
  let lengthBytes = 0;
  let frame: Uint8Array | undefined;
  let filledBytes = 0;
  return (chunk) => {
    for (let at = 0; at < chunk.length; ) {
      if (!frame) {
        const byte = chunk[at++] ?? 0;
        length += (byte & 0x7f) * 0x80 ** lengthBytes++;
        if (byte >= 0x80 && lengthBytes < MAX_LENGTH_BYTES) continue;
        if (byte >= 0x80) throw new SwarmError('SWARM_BAD_MESSAGE', 'the length of a message is not valid');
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
 * Passes on the bytes of a stream. `onEnd` is called once and never during this call: after the last byte, when the
 * stream breaks, or with the error that `onChunk` has thrown. No bytes follow it.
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

/** One object for all streams, because every call ends with it and a stack trace takes time. */
export const ENDED: SwarmError = new SwarmError('SWARM_UNREACHABLE', 'the stream to the peer has ended', {
  canRetry: true,
});

/** Other streams of the connection wait for one part at most. */
const PART_BYTES = 64 * 1024;

/** Sends the bytes as fast as the peer reads them. Rejects with SWARM_UNREACHABLE if the stream ends. */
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

/** Queues the bytes. Returns false if the stream has ended. */
export function trySend(stream: Stream, traffic: Traffic, bytes: Uint8Array): boolean {
  try {
    stream.send(bytes);
  } catch {
    return false; // the stream has ended
  }
  traffic.sentBytes += bytes.length;
  return true;
}

const WRITE_EVENTS = ['drain', 'idle', 'close'] as const;

/** `onDrain()` of libp2p 3.3 only works once. */
function nextWriteEvent(stream: Stream): Promise<void> {
  return new Promise((resolve) => {
    const wake = (): void => {
      for (const name of WRITE_EVENTS) stream.removeEventListener(name, wake);
      resolve();
    };
    for (const name of WRITE_EVENTS) stream.addEventListener(name, wake);
  });
}
