import { Duplex } from 'node:stream';
import { MessageChannel } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';

/** The reader has room for more bytes. */
const ACK = 0;

/** A stream of bytes between two threads. Each direction has one message in flight, so it has back pressure. */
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
  // Every byte that the other side wrote has arrived. The reader still gets them, unless a write waits.
  port.once('close', () => (onAck || stream.readableLength === 0 ? stream.destroy() : stream.push(null)));
  return stream.on('error', () => {}); // the owner sees 'close'
}

/** Pumps a stream to and from the returned port. When one of them closes, the other one closes too. */
export function portOf(stream: Duplex): MessagePort {
  const { port1, port2 } = new MessageChannel();
  const local = portStream(port1);
  stream
    .on('error', () => {}) // 'close' follows, and closes the port
    .pipe(local)
    .pipe(stream);
  local.once('close', () => stream.destroy());
  stream.once('close', () => local.end());
  if (stream.destroyed) local.destroy();
  return port2;
}
