import type { PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message, Role } from '@quarry/network/messages';

export type { Role };

/** Connectivity problems that affect data transfer to or from a host. The order is part of the wire protocol. */
export const dataProblems = [
  'receives-nothing',
  'sends-nothing',
  'reaches-no-node',
  'reaches-no-port',
  'port-closed',
] as const;
export type DataProblem = (typeof dataProblems)[number];

/**
 * Why a running node is in passthrough mode, only forwarding Nova's requests to Glance: its gateway is not serving
 * Nova, or its cache disk is failing. The order is part of the wire protocol.
 */
const passthroughReasons = ['gateway', 'cache'] as const;
export type PassthroughReason = (typeof passthroughReasons)[number];

/**
 * A host's description of itself. The tracker overwrites `peer`, `role`, `host` and `zone` with the values from its
 * certificate.
 */
export interface Member {
  readonly peer: PeerId;
  readonly role: Role;
  /** Human-readable host name. Empty if unknown. */
  readonly host: string;
  /** Rack or availability zone. Empty if unknown. */
  readonly zone: string;
  readonly version: string;
  /** libp2p multiaddrs. Empty if the host does not accept connections. */
  readonly addresses: readonly string[];
  /** See `Transfer.addresses`. */
  readonly dataAddresses: readonly string[];
  /** The problem found by the host's latest connectivity probes. Shown to operators. */
  readonly dataProblem?: DataProblem | undefined;
  /** Shown to operators. */
  readonly passthroughReason?: PassthroughReason | undefined;
}

/** The entry for one certificate in the host list. */
export interface HostEntry {
  readonly peer: PeerId;
  readonly role: Role;
  readonly name: string;
  readonly zone: string;
  readonly hasClusterKey: boolean;
  /** The IP address from which the host joined. Empty if unknown. */
  readonly address: string;
  /** The host's Quarry version. Empty if the host has never connected. */
  readonly version: string;
}

export const MAX_ADDRESSES = 16;

/**
 * Whether a host no longer has its first address, which is the one in use. If so, its connections have died silently.
 */
export function hasMoved(before: Pick<Member, 'addresses'> | undefined, now: Pick<Member, 'addresses'>): boolean {
  const hostOf = (address: string): string | undefined => address.split('/')[2];
  const [first] = before?.addresses ?? [];
  return first !== undefined && !now.addresses.some((address) => hostOf(address) === hostOf(first));
}

/** An optional enum field. Both 0 and unknown values from a later version decode to undefined. */
function noneOrOneOf<Name extends string>(names: readonly Name[]) {
  return pb.mapped<Name | undefined, number>(pb.uint(), {
    encode: (name) => (name ? names.indexOf(name) + 1 : 0),
    decode: (value) => names[value - 1],
  });
}

export const memberMessage: Message<Member> = pb.message<Member>('Member', {
  peer: [1, pb.peerId],
  role: [2, pb.oneOf(['node', 'seeder'])],
  host: [3, pb.text(64)],
  zone: [4, pb.text(64)],
  version: [5, pb.text(64)],
  addresses: [6, pb.repeated(pb.text(255), MAX_ADDRESSES)],
  dataAddresses: [7, pb.repeated(pb.text(255), 4)],
  dataProblem: [12, noneOrOneOf(dataProblems)],
  passthroughReason: [13, noneOrOneOf(passthroughReasons)],
});
