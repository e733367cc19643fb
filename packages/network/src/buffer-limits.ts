/**
 * Bounds what libp2p buffers for one peer. libp2p itself buffers a frame of any length, and any number of answers that
 * the peer does not read. Each buffer is a list of pieces, and taking bytes from a long list needs quadratic time.
 */
import type { Connection } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { peerIdOf } from './addresses.ts';

export interface BufferLimits {
  /** Closes the oldest connection of the peer, if it has too many. */
  add(connection: Connection): void;
  /** Closes all connections of the peer, if their buffers are too large together. Call it after each read. */
  check(peer: PeerId): void;
}

/** An honest peer has one in each direction, those of `quarry doctor`, and dead ones from before a reboot. */
export const MAX_CONNECTIONS_PER_PEER = 8;
/** Twelve data streams can each fill a window of 4 MiB. */
const MAX_BYTES = 64 * 2 ** 20;
const MAX_PIECES = 8192;

/** The private fields of libp2p that have the buffers. `buffer-limits.test.ts` fails if an upgrade changes them. */
interface Muxer extends Decoding {
  readonly streams: readonly Buffering[];
  /** The layer of Noise. Its `stream` is the TCP connection. */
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
      if (own.size > MAX_CONNECTIONS_PER_PEER) oldest?.abort(new Error('the host has too many connections'));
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
      for (const connection of own) connection.abort(new Error('the host fills the buffers of its connections'));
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
