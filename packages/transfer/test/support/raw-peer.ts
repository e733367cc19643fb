// A client and a server that speak the data port protocol and can send arbitrary bytes.
import { hkdfSync } from 'node:crypto';
import { once } from 'node:events';
import type { AddressInfo, Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { connect, createServer } from 'node:tls';
import type { TlsOptions } from 'node:tls';
import { ed25519, x25519 } from '@noble/curves/ed25519.js';
import type { PackId, PeerId, SegmentSource } from '@quarry/content';
import { headOfCertificate, publicKeyOfPeer } from '@quarry/network';
import type { Credentials } from '@quarry/network';
import { MAX_LINK_BYTES_PER_SECOND } from '../../src/pace.ts';
import { ABSENT, FRAME, headOf, PLAIN, withLength } from '../../src/blocks.ts';
import { chunkRequest } from '../../src/segment-messages.ts';
import type { ChunkRequest } from '../../src/segment-messages.ts';

export type { Credentials };

const TLS = { minVersion: 'TLSv1.3', ciphers: 'TLS_AES_128_GCM_SHA256' } as const;

/**
 * An independent implementation of the pre-shared key derivation. `other` is whichever of `client` and `server` is the
 * remote peer.
 */
function pairKey({ identity, cluster }: Credentials, other: PeerId, client: PeerId, server: PeerId): Buffer {
  const own = ed25519.utils.toMontgomerySecret(identity.privateKey.raw.subarray(0, 32));
  const secret = x25519.getSharedSecret(own, ed25519.utils.toMontgomery(publicKeyOfPeer(other)));
  return Buffer.from(hkdfSync('sha256', secret, cluster, `quarry data key v2 ${client} ${server}`, 32));
}

export function block(kind: number, number: number, ...body: readonly Uint8Array[]): Buffer {
  const head = Buffer.alloc(4);
  head.writeUInt32BE(headOf(kind, number) >>> 0);
  return Buffer.concat([head, ...body]);
}
export const plainBlock = (...chunks: readonly Uint8Array[]): Buffer => block(PLAIN, chunks.length, ...chunks);
export const frameBlock = (frame: Uint8Array): Buffer => block(FRAME, frame.length, frame);
export const absentBlock = (count: number): Buffer => block(ABSENT, count);

/** Defaults to a request for the first eight chunks of a public pack, over a fast link. */
export function encodeRequest(request: Partial<ChunkRequest> & { readonly pack: PackId }): Uint8Array {
  const defaults = { segment: 0, mask: Uint8Array.of(0xff), proof: new Uint8Array(0), isChecked: false };
  return withLength(
    chunkRequest.encode({
      ...defaults,
      isUrgent: false,
      skipsMissing: false,
      linkBytesPerSecond: MAX_LINK_BYTES_PER_SECOND,
      ...request,
    }),
  );
}

export interface RawClient {
  readonly socket: Duplex;
  /** Resolves to exactly this many bytes, or fewer if the connection closes. */
  readonly read: (bytes: number) => Promise<Buffer>;
  readonly closed: Promise<void>;
}

/** Rejects if the handshake fails. */
export async function connectRaw(
  own: Credentials,
  server: { readonly peer: PeerId; readonly port: number; readonly host?: string },
): Promise<RawClient> {
  const psk = pairKey(own, server.peer, own.certificate.peer, server.peer);
  const identity = Buffer.from(headOfCertificate(own.certificate.encoded)).toString('base64url');
  const { port, host = '127.0.0.1' } = server;
  const socket = connect({ ...TLS, host, port, pskCallback: () => ({ identity, psk }) });
  const client = rawClientOn(socket);
  await once(socket, 'secureConnect');
  return client;
}

/** Also works on a libp2p stream. The client reads only on demand. */
export function rawClientOn(socket: Duplex): RawClient {
  const closed = new Promise<void>((resolve) => socket.on('error', () => {}).once('close', resolve));
  let wake = (): void => {};
  socket.on('readable', () => wake()).on('close', () => wake());
  const read = async (bytes: number): Promise<Buffer> => {
    const parts: Buffer[] = [];
    for (let left = bytes; left > 0;) {
      const part = socket.read(Math.min(left, socket.readableLength) || undefined) as Buffer | null;
      if (part) parts.push(part);
      else if (socket.destroyed) break;
      else await new Promise<void>((resolve) => (wake = resolve));
      left -= part?.length ?? 0;
    }
    return Buffer.concat(parts);
  };
  return { socket, read, closed };
}

export interface RawServer {
  /** For `Transfer.receive`. */
  readonly source: SegmentSource;
  readonly requests: readonly ChunkRequest[];
  close(): Promise<void>;
}

/** `claimed` is the peer ID that the server pretends to have. `tls` replaces the PSK handshake options. */
export async function serveRaw(
  own: Credentials,
  response: (request: ChunkRequest, socket: Duplex) => unknown,
  { claimed = own.identity.peerId, tls }: { readonly claimed?: PeerId; readonly tls?: TlsOptions } = {},
): Promise<RawServer> {
  const requests: ChunkRequest[] = [];
  const sockets = new Set<Socket>();
  const pskCallback = (_: unknown, identity: string): Buffer => {
    const client = Buffer.from(identity, 'base64url').toString('latin1', 0, claimed.length) as PeerId;
    return pairKey(own, client, client, claimed);
  };
  const server = createServer({ ...TLS, noDelay: true, ...(tls ?? { pskCallback }) }, (socket) => {
    // A request is one small TLS record, so it arrives in a single read.
    socket.on('error', () => {});
    socket.on('data', (bytes: Buffer) => {
      if (bytes.readUInt16BE() === 1) return void socket.destroy(); // a probe
      if (bytes.readUInt16BE() === 0) return; // `PRIORITIZE` has no response
      const request = chunkRequest.decode(bytes.subarray(2));
      requests.push(request);
      response(request, socket);
    });
  });
  server.on('connection', (socket: Socket) => sockets.add(socket));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    source: { peer: claimed, addresses: [], dataAddresses: [`127.0.0.1:${(server.address() as AddressInfo).port}`] },
    requests,
    async close() {
      for (const socket of sockets) socket.destroy();
      await once(server.close(), 'close');
    },
  };
}
