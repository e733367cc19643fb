/** Messages exchanged after the Noise handshake and before the connection carries streams. */
import type { MessageStream } from '@libp2p/interface';
import { lpStream } from '@libp2p/utils';
import type { AbortOptions } from '@quarry/runtime';

export interface HandshakeFrames {
  write(frame: Uint8Array): Promise<void>;
  read(): Promise<Uint8Array>;
  /** Stops reading, and leaves any remaining bytes for the connection's next reader. */
  release(): void;
}

const MAX_FRAME_BYTES = 512;

export function openHandshakeFrames(connection: MessageStream, { signal }: AbortOptions = {}): HandshakeFrames {
  const stream = lpStream(connection, { maxDataLength: MAX_FRAME_BYTES });
  const options = signal ? { signal } : {};
  return {
    write: (frame) => stream.write(frame, options),
    read: async () => (await stream.read(options)).subarray(),
    release: () => void stream.unwrap(),
  };
}
