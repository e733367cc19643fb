import { CODE_P2P, multiaddr } from '@multiformats/multiaddr';
import type { Multiaddr } from '@multiformats/multiaddr';
import { publicKeyFromRaw } from '@libp2p/crypto/keys';
import type { Ed25519PeerId } from '@libp2p/interface';
import { peerIdFromPublicKey, peerIdFromString } from '@libp2p/peer-id';
import type { PeerId } from '@quarry/content';
import { SwarmError } from './swarm-error.ts';

/** Parses a TCP multiaddr. The error contains examples. */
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

/** The numeric address or the name of the host. */
export function hostOfAddress(address: Multiaddr): string | undefined {
  return address.getComponents().find(({ name }) => HOSTS.includes(name))?.value;
}

/** The peer that must answer at this address. Undefined: any. */
export function peerOfAddress(address: Multiaddr): PeerId | undefined {
  const text = address.getComponents().findLast(({ code }) => code === CODE_P2P)?.value;
  return text === undefined ? undefined : parsePeerId(text);
}

/** Bridges and cables of containers and virtual machines. Their addresses are the same on many hosts. */
const VIRTUAL = /^(docker|virbr|veth|vnet|tap|qbr|qv[bo]|cali|cni|flannel|lxc|lxd|podman|br-[0-9a-f]{12}$)/;

/**
 * Multiaddrs by how likely another host can use them: loopback and link-local addresses come last, those of virtual
 * interfaces before them. A node announces only the first of them, and a host may have dozens.
 */
export function mostUsefulFirst(addresses: readonly string[], interfaces: Interfaces): string[] {
  const rankOf = ranksFor(interfaces);
  return addresses.toSorted((a, b) => rankOf(a) - rankOf(b));
}

/** The multiaddrs that other hosts can most likely use. Loopback addresses only if there are no others. */
export function mostUseful(addresses: readonly string[], interfaces: Interfaces): string[] {
  const rankOf = ranksFor(interfaces);
  const best = Math.min(...addresses.map(rankOf));
  return addresses.filter((address) => rankOf(address) === best);
}

type Interfaces = Readonly<Record<string, readonly { readonly address: string }[] | undefined>>;

function ranksFor(interfaces: Interfaces): (address: string) => number {
  const virtual = new Set(
    Object.entries(interfaces).flatMap(([name, own = []]) =>
      VIRTUAL.test(name) ? own.map(({ address }) => address) : [],
    ),
  );
  return (address) => {
    const host = address.split('/')[2] ?? '';
    if (/^(127\.|::1$)/.test(host)) return 3;
    if (/^(169\.254\.|fe80:)/i.test(host)) return 2;
    return virtual.has(host) ? 1 : 0;
  };
}

function badAddress(text: string, cause: unknown): SwarmError {
  return new SwarmError(
    'SWARM_BAD_ADDRESS',
    `not a valid address: ${JSON.stringify(text.slice(0, 200))}. Examples: /ip4/192.0.2.7/tcp/4747 or /dns/host/tcp/4747`,
    {
      cause,
    },
  );
}

/**
 * Parses a peer id in libp2p's text form (`12D3Koo…`, base58 of the multihash of the public key). Only Ed25519 keys are
 * allowed.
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

/** Converts a peer id of libp2p to text. */
export function peerIdOf(peer: { toString(): string }): PeerId {
  return peer.toString() as PeerId;
}

/** The raw Ed25519 key (32 bytes) in a peer id. It verifies the signatures of the peer. */
export function publicKeyOfPeer(peer: PeerId): Uint8Array {
  return toLibp2pPeerId(peer).publicKey.raw;
}

/** The peer id for a raw Ed25519 key (32 bytes). */
export function peerOfPublicKey(publicKey: Uint8Array): PeerId {
  return peerIdOf(peerIdFromPublicKey(publicKeyFromRaw(publicKey)));
}

function badPeer(text: string, cause: unknown): SwarmError {
  return new SwarmError(
    'SWARM_BAD_ADDRESS',
    `not a peer id: ${JSON.stringify(text.slice(0, 80))}. Peer ids begin with 12D3Koo`,
    {
      cause,
    },
  );
}
