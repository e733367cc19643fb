import { constants, createPrivateKey, createPublicKey, diffieHellman, hkdfSync } from 'node:crypto';
import type { SecureContextOptions } from 'node:tls';
import { ed25519 } from '@noble/curves/ed25519.js';
import type { PeerId } from '@quarry/content';
import { headOfCertificate, openCertificateHead } from '@quarry/network/messages';
import { setRecent } from '@quarry/runtime';
import type { OwnKeys } from '../thread-protocol.ts';
import { MAX_PEERS } from '../thread-protocol.ts';

/**
 * Derives TLS pre-shared keys. The key for a client and server pair is HKDF-SHA256 of their X25519 shared secret, with
 * the cluster's public key as the salt and both peer IDs, in order, as the info. Computing the key requires one of the
 * two private keys. The client uses its certificate header as the PSK identity, so a single handshake proves both
 * identities and that the client is allowed to connect.
 */
export interface PairKeys {
  /** This host's PSK identity: its certificate header, in base64url. */
  readonly identity: string;
  /** Returns undefined if `server` is not the peer ID of an Ed25519 key. */
  forServer(server: PeerId): Buffer | undefined;
  /** Returns undefined unless the PSK identity is the header of a certificate issued by this cluster. */
  forClient(identity: string): { readonly peer: PeerId; readonly psk: Buffer } | undefined;
}

/** TLS 1.3 with a pre-shared key and ephemeral key exchange: forward secrecy, no X.509, and no session resumption. */
export const tlsOptions: SecureContextOptions = {
  minVersion: 'TLSv1.3',
  ciphers: 'TLS_AES_128_GCM_SHA256',
  ecdhCurve: 'X25519',
  secureOptions: constants.SSL_OP_NO_TICKET,
};

const BASE58 = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz';
const PEER_ID = /^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/;
/**
 * A peer ID is an identity multihash of a protobuf message that contains the key. This prefix omits the leading zero
 * byte.
 */
const PEER_ID_PREFIX = '2408011220';
/** The DER prefixes that precede the 32 bytes of an X25519 key (RFC 8410). */
const PKCS8_PREFIX = Buffer.from('302e020100300506032b656e04220420', 'hex');
const SPKI_PREFIX = Buffer.from('302a300506032b656e032100', 'hex');

export function createPairKeys({ peerId: self, seed, certificate, cluster }: OwnKeys): PairKeys {
  const der = Buffer.concat([PKCS8_PREFIX, ed25519.utils.toMontgomerySecret(seed)]);
  const privateKey = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
  const secrets = new Map<string, Buffer>();
  /** Maps verified PSK identities to their peers. */
  const clients = new Map<string, PeerId>();

  const agree = (peer: string): Buffer | undefined => {
    if (!PEER_ID.test(peer)) return undefined;
    const hex = peer
      .split('')
      .reduce((sum, digit) => sum * 58n + BigInt(BASE58.indexOf(digit)), 0n)
      .toString(16);
    if (!hex.startsWith(PEER_ID_PREFIX)) return undefined;
    try {
      const point = ed25519.utils.toMontgomery(Buffer.from(hex.slice(PEER_ID_PREFIX.length), 'hex'));
      const publicKey = createPublicKey({ key: Buffer.concat([SPKI_PREFIX, point]), format: 'der', type: 'spki' });
      return diffieHellman({ privateKey, publicKey });
    } catch {
      return undefined; // the key is not on the curve, or has small order
    }
  };
  const keyOf = (peer: string, pair: string): Buffer | undefined => {
    const secret = secrets.get(peer) ?? agree(peer);
    if (!secret) return undefined;
    setRecent(secrets, peer, secret, MAX_PEERS);
    return Buffer.from(hkdfSync('sha256', secret, cluster, `quarry data key v2 ${pair}`, 32));
  };
  return {
    identity: Buffer.from(headOfCertificate(certificate)).toString('base64url'),
    forServer: (server) => keyOf(server, `${self} ${server}`),
    forClient(identity) {
      const peer = clients.get(identity) ?? openCertificateHead(Buffer.from(identity, 'base64url'), cluster);
      if (!peer) return undefined;
      setRecent(clients, identity, peer, MAX_PEERS);
      const psk = keyOf(peer, `${peer} ${self}`);
      return psk && { peer, psk };
    },
  };
}
