import { Duplex } from 'node:stream';
import { callbackify } from 'node:util';
import type { Stream } from '@libp2p/interface';
import type { Clock } from '@quarry/runtime';
import { createFrameDecoder, ENDED, frames, readStream, trySend, writeStream } from './frames.ts';
import type { Traffic } from './frames.ts';
import type { MessageLimits, MessageStream } from './network.ts';
import { SwarmError } from './swarm-error.ts';

interface StreamDeps {
  readonly clock: Clock;
  readonly traffic: Traffic;
}

/** How long the peer has to read the remaining messages after a stream is closed. */
const CLOSE_TIMEOUT_MS = 5000;
/** Memory charged to each buffered message in addition to its payload. */
const MESSAGE_OVERHEAD_BYTES = 128;
/** The minimum size of a window update: one eighth of the smallest yamux window. */
const WINDOW_UPDATE_BYTES = 32 * 1024;

/** Private members of a yamux stream. */
interface Windowed {
  readonly recvWindow: number;
  readonly recvWindowCapacity: number;
  sendWindowUpdate(): void;
}

export function toMessageStream(stream: Stream, { clock, traffic }: StreamDeps, limits: MessageLimits): MessageStream {
  let listener: Parameters<MessageStream['listen']>[0] | undefined;
  /** Messages received before `listen` was called. */
  const early: Uint8Array[] = [];
  let earlyBytes = 0;
  let isClosed = false;
  batchWindowUpdates(stream as Stream & Windowed);

  /** Without an error, the stream closes gracefully and the peer still receives the queued messages. */
  const close = (error?: Error): void => {
    if (isClosed) return;
    isClosed = true;
    if (error) stream.abort(error);
    else closeInTime(stream, clock);
    // Defer the callback, because the caller of `send` or `close` may be in the middle of updating its state.
    const known = listener;
    if (known) queueMicrotask(() => known.onClose());
  };
  const decode = createFrameDecoder({
    onLength(byteLength) {
      if (byteLength > limits.maxMessageBytes) throw tooLarge('a message from the peer exceeds the size limit');
    },
    onFrame(message) {
      if (isClosed) return;
      if (listener) return listener.onMessage(message);
      if (earlyBytes > limits.maxQueuedBytes) throw tooLarge('too many unprocessed messages from the peer');
      earlyBytes += message.length + MESSAGE_OVERHEAD_BYTES;
      early.push(message);
    },
  });
  readStream(stream, traffic, {
    onChunk: (chunk) => {
      if (!isClosed) decode(chunk);
    },
    onEnd: (error) => close(error === ENDED ? undefined : error),
  });
  return {
    send(message) {
      if (isClosed) return;
      if (!trySend(stream, traffic, frames(message))) close(ENDED);
      else if (stream.writeBufferLength > limits.maxQueuedBytes)
        close(tooLarge('the peer is not reading its messages'));
    },
    listen(events) {
      while (early.length > 0) events.onMessage(early.shift() as Uint8Array);
      listener = events;
      if (isClosed) queueMicrotask(() => events.onClose());
    },
    close() {
      early.length = 0;
      close();
    },
  };
}

/** Batches window updates. yamux sends one per message, which doubles the work on both hosts for small messages. */
function batchWindowUpdates(stream: Windowed): void {
  const send = stream.sendWindowUpdate.bind(stream);
  stream.sendWindowUpdate = () => {
    if (stream.recvWindow - stream.recvWindowCapacity >= WINDOW_UPDATE_BYTES) send();
  };
}

function tooLarge(message: string): SwarmError {
  return new SwarmError('SWARM_TOO_LARGE', message);
}

function closeInTime(stream: Stream, clock: Clock): void {
  if (stream.status !== 'open') return;
  const abort = (): void => stream.abort(ENDED);
  stream.addEventListener('close', clock.after(CLOSE_TIMEOUT_MS, abort));
  stream.close().catch(abort);
}

/**
 * Wraps a stream as a socket-like Duplex: each direction closes independently, and a reset or lost connection destroys
 * it with an error.
 */
export function toDuplex(stream: Stream, traffic: Traffic): Duplex {
  const duplex = new Duplex({
    read() {
      if (stream.readStatus === 'paused' && stream.status !== 'aborted') stream.resume();
    },
    write(chunk: Uint8Array, _encoding, done) {
      // Copy the chunk, because the caller may reuse its buffer after `done` while libp2p still has the last part
      // queued.
      callbackify(() => writeStream(stream, traffic, Buffer.from(chunk)))(done);
    },
    final(done) {
      callbackify(() => stream.close())(done);
    },
    destroy(error, done) {
      stream.abort(error ?? ENDED);
      done(error);
    },
  });
  // An error emitted before the owner attaches its listener must not crash the process.
  duplex.on('error', () => {});
  let isFinished = stream.status === 'open' && stream.remoteWriteStatus === 'closed';
  stream.addEventListener('remoteCloseWrite', () => void (isFinished = true));
  readStream(stream, traffic, {
    onChunk(chunk) {
      if (!duplex.push(chunk) && stream.readStatus === 'readable') stream.pause();
    },
    onEnd: (error) => void (isFinished ? duplex.push(null) : duplex.destroy(error)),
  });
  stream.addEventListener('close', () => {
    if (!isFinished || !duplex.writableEnded) duplex.destroy(ENDED);
  });
  return duplex;
}
