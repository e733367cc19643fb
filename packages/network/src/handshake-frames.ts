/** The messages that follow Noise, before a connection has streams. */
import type { MessageStream } from '@libp2p/interface';
import { lpStream } from '@libp2p/utils';
import type { AbortOptions } from '@quarry/runtime';

export interface HandshakeFrames {
  write(frame: Uint8Array): Promise<void>;
  read(): Promise<Uint8Array>;
  /** Leaves all later bytes to the next reader of the connection. */
  release(): void;
}

const MAX_FRAME_BYTES = 512;
/** Noise and one frame take less than 1,000 bytes. */
const MAX_RECEIVED_BYTES = 2048;

export function openHandshakeFrames(connection: MessageStream, { signal }: AbortOptions = {}): HandshakeFrames {
  const stream = lpStream(connection, { maxDataLength: MAX_FRAME_BYTES });
  const options = signal ? { signal } : {};
  return {
    write: (frame) => stream.write(frame, options),
    read: async () => (await stream.read(options)).subarray(),
    release: () => void stream.unwrap(),
  };
}

/**
 * Closes a socket on which a caller sends more than a handshake needs, until the returned function is called. Call it
 * before Noise listens: Noise needs half a second of CPU time for a megabyte of empty messages.
 */
export function limitHandshakeBytes(socket: MessageStream): () => void {
  let receivedBytes = 0;
  const count = (event: Event & { readonly data: { readonly byteLength: number } }): void => {
    receivedBytes += event.data.byteLength;
    if (receivedBytes <= MAX_RECEIVED_BYTES) return;
    event.stopImmediatePropagation();
    socket.abort(new Error('the host sends more than a handshake needs'));
  };
  socket.addEventListener('message', count);
  return () => socket.removeEventListener('message', count);
}
