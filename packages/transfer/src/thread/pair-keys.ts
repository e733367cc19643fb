import { constants, createPrivateKey, createPublicKey, diffieHellman, hkdfSync } from 'node:crypto';
import type { SecureContextOptions } from 'node:tls';
import { ed25519 } from '@noble/curves/ed25519.js';
import type { PeerId } from '@quarry/content';
import { headOfCertificate, openCertificateHead } from '@quarry/network/messages';
import { setRecent } from '@quarry/runtime';
import type { OwnKeys } from '../thread-protocol.ts';
import { MAX_PEERS } from '../thread-protocol.ts';

/**
 * The pre-shared keys of TLS. Only a client and a server that have their private keys can compute the key of their
 * pair: HKDF-SHA256 of their X25519 secret, salted with the cluster's public key, for both ids in order. The client
 * names its key by its certificate, so one handshake proves both identities, and that the client may connect.
 */
export interface PairKeys {
  /** The PSK identity of this host: the head of its certificate, as base64url. */
  readonly identity: string;
  /** Undefined if the text is not the id of an Ed25519 key. */
  forServer(server: PeerId): Buffer | undefined;
  /** Undefined unless the PSK identity is a certificate of this cluster. */
  forClient(identity: string): { readonly peer: PeerId; readonly psk: Buffer } | undefined;
}

/** TLS 1.3 with a pre-shared key and ephemeral keys: forward secrecy, no X.509, and no resumed sessions. */
export const tlsOptions: SecureContextOptions = {
  minVersion: 'TLSv1.3',
  ciphers: 'TLS_AES_128_GCM_SHA256',
  ecdhCurve: 'X25519',
  secureOptions: constants.SSL_OP_NO_TICKET,
};

const BASE58 = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz';
const PEER_ID = /^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/;
/** A peer id is an identity multihash of a protobuf message with the key. This prefix lacks its leading zero byte. */
const PEER_ID_PREFIX = '2408011220';
/** The DER encodings of X25519 keys, before their 32 bytes (RFC 8410). */
const PKCS8_PREFIX = Buffer.from('302e020100300506032b656e04220420', 'hex');
const SPKI_PREFIX = Buffer.from('302a300506032b656e032100', 'hex');

export function createPairKeys({ peerId: self, seed, certificate, cluster }: OwnKeys): PairKeys {
  const der = Buffer.concat([PKCS8_PREFIX, ed25519.utils.toMontgomerySecret(seed)]);
  const privateKey = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
  const secrets = new Map<string, Buffer>();
  /** The peers of the PSK identities that were verified. */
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
      return undefined; // the key is not a point of the curve, or has a small order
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
