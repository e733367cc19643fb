import { connect as connectTcp } from 'node:net';
import type { OnReadOpts, Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import type { ConnectionOptions, SecureContextOptions } from 'node:tls';
import { constants } from 'node:crypto';
import { asError } from '../network/buffered-stream.ts';
import type { FramedStream } from '../network/buffered-stream.ts';
import type { BulkOffer, BulkPlace } from '../protocol/bulk-offer.ts';
import { SwarmError } from '../swarm-error.ts';
import { hostOfAddress, parseAddress } from '../network/addresses.ts';
import { nameOf } from './bulk-secrets.ts';
import { SocketStream } from './socket-stream.ts';
import type { SocketStreamOptions } from './socket-stream.ts';

/** Opens an offered connection. Rejects with SWARM_UNREACHABLE or the signal's reason, and leaves nothing open. */
export async function connectBulk(
  offer: BulkOffer,
  place: BulkPlace,
  options: SocketStreamOptions & { readonly signal: AbortSignal },
): Promise<FramedStream> {
  options.signal.throwIfAborted();
  const proven = Promise.withResolvers<void>();
  const stream = new SocketStream((onread) => {
    const socket = offer.mode === 'tls' ? openTls(offer, place, onread) : openTcp(place, onread);
    socket.once(offer.mode === 'tls' ? 'secureConnect' : 'connect', proven.resolve);
    return socket;
  }, options);
  const forget = stream.onEnd(proven.reject);
  const onAbort = (): void => {
    stream.abort(new SwarmError('SWARM_UNREACHABLE', 'the connection attempt was cancelled'));
    proven.reject(options.signal.reason);
  };
  options.signal.addEventListener('abort', onAbort, { once: true });
  const verdict = new Uint8Array(1);
  try {
    await proven.promise;
    if (offer.mode === 'plain') await stream.send(Buffer.concat([Uint8Array.of(TICKET_MARK), offer.id, offer.secret]));
    stream.expect(true);
    await stream.fill(verdict);
    if (verdict[0] !== ADMITTED) throw new SwarmError('SWARM_UNREACHABLE', 'the peer accepts no more data connections');
    stream.expect(false);
    return stream;
  } catch (error) {
    stream.abort(asError(error));
    throw options.signal.aborted ? options.signal.reason : error;
  } finally {
    forget();
    options.signal.removeEventListener('abort', onAbort);
  }
}

function openTls(offer: BulkOffer, { host, port }: BulkPlace, onread: OnReadOpts): Socket {
  const shared = { identity: nameOf(offer.id), psk: offer.secret };
  // Node passes `onread` to the TCP socket, although its types do not declare that.
  const tlsAndTcp: ConnectionOptions & { readonly onread: OnReadOpts } = {
    ...tlsOptions,
    host,
    port,
    onread,
    pskCallback: () => shared,
    // A server without the shared key can only send a certificate. None is accepted, not even one that an authority has
    // signed for this host.
    ca: [],
    checkServerIdentity: () =>
      new SwarmError('SWARM_BAD_IDENTITY', 'another host answers at the data port of the peer'),
  };
  return connectTls(tlsAndTcp).setNoDelay(true).setKeepAlive(true);
}

function openTcp({ host, port }: BulkPlace, onread: OnReadOpts): Socket {
  return connectTcp({ host, port, onread, noDelay: true, keepAlive: true });
}

/** Host and port of a TCP multiaddr such as /ip4/192.0.2.7/tcp/4748. Throws SWARM_BAD_ADDRESS. */
export function parseBulkAddress(text: string): BulkPlace {
  const address = parseAddress(text);
  const host = hostOfAddress(address);
  const port = Number(address.getComponents().find(({ name }) => name === 'tcp')?.value);
  if (host !== undefined) return { host, port };
  throw new SwarmError('SWARM_BAD_ADDRESS', `${text} must begin with a host, such as /ip4/192.0.2.7/tcp/4748`);
}

/**
 * The address as peers learn it. If it stands for all addresses of this host, each peer finds out which one it reaches.
 */
export function placeOf({ host, port }: BulkPlace): BulkPlace {
  return { host: host === '0.0.0.0' || host === '::' ? '' : host, port };
}

/** Formats host and port as a multiaddr. */
export function bulkAddressOf({ host, port }: BulkPlace): string {
  const kind = /^[\d.]+$/.test(host) ? 'ip4' : host.includes(':') ? 'ip6' : 'dns';
  return host === '' ? `/tcp/${port}` : `/${kind}/${host}/tcp/${port}`;
}

/**
 * TLS 1.3 with a pre-shared key and ephemeral keys (X25519, and ML-KEM if OpenSSL has it): forward secrecy, both sides
 * authenticated by the handshake, no certificates, one round trip. Such a key is bound to SHA-256, so there is one
 * cipher suite. Without session tickets no secret outlives the one sent over Noise.
 */
export const tlsOptions: SecureContextOptions = Object.freeze({
  minVersion: 'TLSv1.3',
  maxVersion: 'TLSv1.3',
  ciphers: 'TLS_AES_128_GCM_SHA256',
  secureOptions: constants.SSL_OP_NO_TICKET,
});

/** First byte of a TLS connection: the record type of a handshake. */
export const TLS_FIRST_BYTE = 0x16;
/** First byte of a plain connection. The ticket follows. */
export const TICKET_MARK = 0x51;

/** First byte from a server that has authenticated the client and accepts requests. */
export const ADMITTED = 1;
/** First byte from a server that has too many connections. */
export const FULL = 0;
