import { CODE_P2P, multiaddr } from '@multiformats/multiaddr';
import type { Multiaddr } from '@multiformats/multiaddr';
import { publicKeyFromRaw } from '@libp2p/crypto/keys';
import type { Ed25519PeerId } from '@libp2p/interface';
import { peerIdFromPublicKey, peerIdFromString } from '@libp2p/peer-id';
import type { PeerId } from '@quarry/content';
import { SwarmError } from './swarm-error.ts';

/** Parses a TCP multiaddr. Throws SWARM_BAD_ADDRESS with examples of valid addresses. */
export function parseAddress(text: string): Multiaddr {
  let address: Multiaddr;
  try {
    address = multiaddr(text);
  } catch (cause) {
    throw badAddress(text, cause);
  }
  if (!address.getComponents().some(({ name }) => name === 'tcp')) throw badAddress(text, undefined);
  return address;
}

const HOSTS: readonly string[] = ['ip4', 'ip6', 'dns', 'dns4', 'dns6'];

/** Returns the IP address or hostname in a multiaddr. */
export function hostOfAddress(address: Multiaddr): string | undefined {
  return address.getComponents().find(({ name }) => HOSTS.includes(name))?.value;
}

/** Returns the peer ID in the address's /p2p/ component, or undefined if the address accepts any peer. */
export function peerOfAddress(address: Multiaddr): PeerId | undefined {
  const text = address.getComponents().findLast(({ code }) => code === CODE_P2P)?.value;
  return text === undefined ? undefined : parsePeerId(text);
}

/** Groups addresses by their trailing peer ID. An address without a peer ID forms its own group. */
export function groupByPeer(addresses: readonly string[]): string[][] {
  return [...Map.groupBy(addresses, (address) => /\/p2p\/(\w+)$/.exec(address)?.[1] ?? address).values()];
}

function badAddress(text: string, cause: unknown): SwarmError {
  return new SwarmError(
    'SWARM_BAD_ADDRESS',
    `invalid address: ${JSON.stringify(text.slice(0, 200))}. Examples: /ip4/192.0.2.7/tcp/4747 or /dns/host/tcp/4747`,
    {
      cause,
    },
  );
}

/**
 * Parses a peer ID in libp2p's text form (`12D3Koo…`, the base58-encoded multihash of the public key). Only Ed25519
 * keys are allowed.
 */
export function parsePeerId(text: string): PeerId {
  return peerIdOf(toLibp2pPeerId(text as PeerId));
}

export function toLibp2pPeerId(peer: PeerId): Ed25519PeerId {
  try {
    const parsed = peerIdFromString(peer);
    if (parsed.type === 'Ed25519') return parsed;
  } catch (cause) {
    throw badPeer(peer, cause);
  }
  throw badPeer(peer, undefined);
}

/** Converts a libp2p peer ID object to its text form. */
export function peerIdOf(peer: { toString(): string }): PeerId {
  return peer.toString() as PeerId;
}

/** Extracts the raw 32-byte Ed25519 public key from a peer ID, for verifying the peer's signatures. */
export function publicKeyOfPeer(peer: PeerId): Uint8Array {
  return toLibp2pPeerId(peer).publicKey.raw;
}

/** Derives the peer ID from a raw 32-byte Ed25519 public key. */
export function peerOfPublicKey(publicKey: Uint8Array): PeerId {
  return peerIdOf(peerIdFromPublicKey(publicKeyFromRaw(publicKey)));
}

function badPeer(text: string, cause: unknown): SwarmError {
  return new SwarmError(
    'SWARM_BAD_ADDRESS',
    `invalid peer ID: ${JSON.stringify(text.slice(0, 80))}. Peer IDs start with 12D3Koo`,
    {
      cause,
    },
  );
}
