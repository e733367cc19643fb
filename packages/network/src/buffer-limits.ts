/**
 * Limits how much libp2p buffers per peer. By default, libp2p buffers frames of any length and any number of responses
 * that the peer does not read. Each buffer is a list of fragments, and consuming a long list takes quadratic time.
 */
import type { Connection } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { peerIdOf } from './addresses.ts';

export interface BufferLimits {
  /** Tracks a connection, and closes the peer's oldest one if the peer exceeds its connection limit. */
  add(connection: Connection): void;
  /** Closes all of the peer's connections if their combined buffers exceed the limits. Call this after each read. */
  check(peer: PeerId): void;
}

/**
 * Allows for one connection in each direction, plus connections from `quarry doctor` and stale ones from before a
 * reboot.
 */
export const MAX_CONNECTIONS_PER_PEER = 8;
/** Large enough for twelve data streams that each fill a 4 MiB window. */
const MAX_BYTES = 64 * 2 ** 20;
const MAX_PIECES = 8192;

/** The private libp2p fields that hold the buffers. `buffer-limits.test.ts` fails if a libp2p upgrade changes them. */
interface Muxer extends Decoding {
  readonly streams: readonly Buffering[];
  /** The Noise layer. Its `stream` is the underlying TCP connection. */
  readonly maConn: Buffering & Decoding & { readonly stream: Buffering };
}

interface Decoding {
  readonly decoder: { readonly buffer: PieceList };
}

interface Buffering {
  readonly readBuffer: PieceList;
  readonly writeBuffer: PieceList;
}

interface PieceList {
  readonly byteLength: number;
  readonly bufs: readonly Uint8Array[];
}

export function createBufferLimits(): BufferLimits {
  const byPeer = new Map<PeerId, Set<Connection>>();
  return {
    add(connection) {
      if (connection.status !== 'open') return;
      const peer = peerIdOf(connection.remotePeer);
      const own = byPeer.get(peer) ?? new Set();
      byPeer.set(peer, own.add(connection));
      connection.addEventListener('close', () => {
        if (own.delete(connection) && own.size === 0) byPeer.delete(peer);
      });
      const [oldest] = own;
      if (own.size > MAX_CONNECTIONS_PER_PEER) oldest?.abort(new Error('the peer has too many open connections'));
    },
    check(peer) {
      const own = [...(byPeer.get(peer) ?? [])];
      let bytes = 0;
      let pieces = 0;
      for (const { byteLength, bufs } of own.flatMap(buffersOf)) {
        bytes += byteLength;
        pieces += bufs.length;
      }
      if (bytes <= MAX_BYTES && pieces <= MAX_PIECES) return;
      for (const connection of own) connection.abort(new Error("the peer's connections exceeded the buffer limit"));
    },
  };
}

function buffersOf(connection: Connection): readonly PieceList[] {
  const { muxer } = connection as Connection & { readonly muxer: Muxer };
  const noise = muxer.maConn;
  const buffers = [noise.decoder.buffer, muxer.decoder.buffer];
  for (const layer of [noise.stream, noise, ...muxer.streams]) buffers.push(layer.readBuffer, layer.writeBuffer);
  return buffers;
}
