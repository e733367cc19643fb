/**
 * Torrent files, and a tracker with the minimum of BEP 3 and BEP 23, IPv4 only. Run as a program, the tracker serves in
 * the network namespace of the origin. It prints its address, and then a line for each complete torrent of a peer.
 */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { open, stat, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { basename } from 'node:path';
import { shuffled, systemRandom } from '@quarry/runtime';

/** Default of clients, and maximum here. */
const MAX_PEERS = 50;

/** The caller makes it listen. `onComplete` is called for each peer that has all of a torrent. */
export function createTracker(intervalSeconds: number, onComplete: () => void): Server {
  const swarms = new Map<string, Map<string, Buffer>>();
  const complete = new Set<string>();
  return createServer((request, response) => {
    const query = (request.url ?? '').split('?')[1] ?? '';
    // info_hash and peer_id are bytes and no text, so they stay encoded.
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

/** BEP 23: four bytes of address and two of port, in network order. */
function compact(address: string, port: number): Buffer {
  return Buffer.from([...address.split('.').map(Number), port >> 8, port & 255]);
}

const MIN_PIECE_BYTES = 2 ** 16;
const MAX_PIECE_BYTES = 2 ** 20;
const PIECES = 512;

/**
 * Size for at least 512 pieces, because hosts share only complete pieces. Measured with 8 hosts, 32 MiB and 20 Mbit/s
 * on a busy machine: aria2 took 22.9 s with 64 KiB and 24.3 s with 256 KiB.
 */
export function pieceBytesOf(sizeBytes: number): number {
  const pieceBytes = 2 ** Math.floor(Math.log2(Math.max(1, sizeBytes) / PIECES));
  return Math.min(MAX_PIECE_BYTES, Math.max(MIN_PIECE_BYTES, pieceBytes));
}

/** Writes the torrent file of one image. It is private (BEP 27): clients find peers only at `announce`. */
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

/** The encoding of BitTorrent (BEP 3), without lists. Keys of dictionaries are sorted. */
export function bencode(value: Bencoded): Buffer {
  if (typeof value === 'number') return Buffer.from(`i${value}e`);
  if (typeof value === 'string') return bencode(Buffer.from(value));
  if (value instanceof Uint8Array) return Buffer.concat([Buffer.from(`${value.length}:`), value]);
  const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
  const parts = entries.flatMap(([key, item]) => [bencode(key), bencode(item)]);
  return Buffer.concat([Buffer.from('d'), ...parts, Buffer.from('e')]);
}

if (import.meta.main) {
  const [address = '', intervalSeconds = ''] = process.argv.slice(2);
  const server = createTracker(Number(intervalSeconds), () => console.log('complete'));
  await once(server.listen(0, address), 'listening');
  console.log(`http://${address}:${(server.address() as AddressInfo).port}/announce`);
}
