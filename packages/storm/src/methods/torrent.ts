/** Writes torrent files and implements a minimal, IPv4-only BitTorrent tracker (BEP 3 and BEP 23). */
import { createHash } from 'node:crypto';
import { open, stat, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { Server } from 'node:http';
import { basename } from 'node:path';
import { shuffled, systemRandom } from '@quarry/runtime';

/** Maximum number of peers per response, which is also the clients' default. */
const MAX_PEERS = 50;

/** The caller must call `listen` on the server. `onComplete` is called once for each peer that completes a torrent. */
export function createTracker(intervalSeconds: number, onComplete: () => void): Server {
  const swarms = new Map<string, Map<string, Buffer>>();
  const complete = new Set<string>();
  return createServer((request, response) => {
    const query = (request.url ?? '').split('?')[1] ?? '';
    // info_hash and peer_id are binary values, so they are left percent-encoded.
    const fields = new Map(query.split('&').map((pair) => pair.split('=', 2) as [string, string]));
    const torrent = fields.get('info_hash') ?? '';
    const id = fields.get('peer_id') ?? '';
    const peers = swarms.get(torrent) ?? new Map<string, Buffer>();
    swarms.set(torrent, peers);
    if (fields.get('event') === 'stopped') peers.delete(id);
    else peers.set(id, compact(request.socket.remoteAddress ?? '', Number(fields.get('port'))));
    if (fields.get('left') === '0' && !complete.has(torrent + id)) {
      complete.add(torrent + id);
      onComplete();
    }
    const others = [...peers].flatMap(([peer, contact]) => (peer === id ? [] : [contact]));
    const wanted = Math.min(Number(fields.get('numwant') ?? MAX_PEERS), MAX_PEERS);
    const some = others.length > wanted ? shuffled(others, systemRandom).slice(0, wanted) : others;
    response.end(bencode({ interval: intervalSeconds, 'min interval': intervalSeconds, peers: Buffer.concat(some) }));
  });
}

/** Encodes a peer in the compact format of BEP 23: a four-byte address and a two-byte port, in network byte order. */
function compact(address: string, port: number): Buffer {
  return Buffer.from([...address.split('.').map(Number), port >> 8, port & 255]);
}

const MIN_PIECE_BYTES = 2 ** 16;
const MAX_PIECE_BYTES = 2 ** 20;
const PIECES = 512;

/**
 * Chooses a piece size that yields at least 512 pieces, because peers can only share complete pieces. Measured with 8
 * hosts, a 32 MiB image and 20 Mbit/s links on a busy machine, aria2 took 22.9 s with 64 KiB pieces and 24.3 s with 256
 * KiB pieces.
 */
export function pieceBytesOf(sizeBytes: number): number {
  const pieceBytes = 2 ** Math.floor(Math.log2(Math.max(1, sizeBytes) / PIECES));
  return Math.min(MAX_PIECE_BYTES, Math.max(MIN_PIECE_BYTES, pieceBytes));
}

/**
 * Writes the torrent file for one image. The torrent is private (BEP 27), so clients find peers only through
 * `announce`.
 */
export async function writeTorrent(image: string, torrent: string, announce: string): Promise<void> {
  const { size } = await stat(image);
  const pieceBytes = pieceBytesOf(size);
  const hashes: Buffer[] = [];
  await using file = await open(image, 'r');
  const buffer = Buffer.alloc(pieceBytes);
  for (let at = 0; at < size; at += pieceBytes) {
    const { bytesRead } = await file.read(buffer, 0, pieceBytes, at);
    hashes.push(createHash('sha1').update(buffer.subarray(0, bytesRead)).digest());
  }
  const info = {
    length: size,
    name: basename(image),
    'piece length': pieceBytes,
    pieces: Buffer.concat(hashes),
    private: 1,
  };
  await writeFile(torrent, bencode({ announce, info }));
}

type Bencoded = number | string | Uint8Array | { readonly [key: string]: Bencoded };

/** Bencodes a value (BEP 3), sorting dictionary keys. Lists are not supported. */
export function bencode(value: Bencoded): Buffer {
  if (typeof value === 'number') return Buffer.from(`i${value}e`);
  if (typeof value === 'string') return bencode(Buffer.from(value));
  if (value instanceof Uint8Array) return Buffer.concat([Buffer.from(`${value.length}:`), value]);
  const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
  const parts = entries.flatMap(([key, item]) => [bencode(key), bencode(item)]);
  return Buffer.concat([Buffer.from('d'), ...parts, Buffer.from('e')]);
}
