import { Duplex } from 'node:stream';
import { MessageChannel } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';

/** Signals that the reader can accept more data. */
const ACK = 0;

/** A byte stream between two threads. Each direction has at most one message in flight, which provides backpressure. */
export function portStream(port: MessagePort): Duplex {
  let onAck: ((error?: Error) => void) | undefined;
  let owesAck = false;
  const finishWrite = (error?: Error): void => {
    const callback = onAck;
    onAck = undefined;
    callback?.(error);
  };
  const stream = new Duplex({
    allowHalfOpen: false,
    read() {
      if (owesAck) port.postMessage(ACK);
      owesAck = false;
    },
    writev(parts, callback) {
      const chunks = parts.map(({ chunk }) => chunk as Uint8Array);
      const bytes = Buffer.allocUnsafeSlow(chunks.reduce((sum, { length }) => sum + length, 0));
      let offset = 0;
      for (const chunk of chunks) {
        bytes.set(chunk, offset);
        offset += chunk.length;
      }
      onAck = callback;
      port.postMessage(bytes, [bytes.buffer]);
    },
    final(callback) {
      port.close();
      callback();
    },
    destroy(error, callback) {
      port.close();
      finishWrite(new Error('the stream is closed'));
      callback(error);
    },
  });
  port.on('message', (message: Uint8Array | typeof ACK) => {
    if (message === ACK) finishWrite();
    else if (stream.push(message)) port.postMessage(ACK);
    else owesAck = true;
  });
  // Everything that the other side wrote has arrived. Let the reader drain it, unless a write is still pending.
  port.once('close', () => (onAck || stream.readableLength === 0 ? stream.destroy() : stream.push(null)));
  return stream.on('error', () => {}); // the owner handles 'close' instead
}

/** Pipes a stream to and from the returned port. Closing either one also closes the other. */
export function portOf(stream: Duplex): MessagePort {
  const { port1, port2 } = new MessageChannel();
  const local = portStream(port1);
  stream
    .on('error', () => {}) // the 'close' event that follows closes the port
    .pipe(local)
    .pipe(stream);
  local.once('close', () => stream.destroy());
  stream.once('close', () => local.end());
  if (stream.destroyed) local.destroy();
  return port2;
}
