import type { PeerId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message, Role } from '@quarry/network/messages';

export type { Role };

/** Why data does not move to or from a host as it should. The order is part of the protocol. */
export const dataProblems = [
  'receives-nothing',
  'sends-nothing',
  'reaches-no-node',
  'reaches-no-port',
  'port-closed',
] as const;
export type DataProblem = (typeof dataProblems)[number];

/**
 * Why a running node only passes Nova's requests on to Glance: its gateway does not serve Nova, or its cache disk fails.
 * The order is part of the protocol.
 */
const passthroughReasons = ['gateway', 'cache'] as const;
export type PassthroughReason = (typeof passthroughReasons)[number];

/** A host, as it describes itself. The tracker takes `peer`, `role`, `host` and `zone` from its certificate. */
export interface Member {
  readonly peer: PeerId;
  readonly role: Role;
  /** Name of the host, for people. Empty: unknown. */
  readonly host: string;
  /** Rack or availability zone. Empty: unknown. */
  readonly zone: string;
  readonly version: string;
  /** Multiaddrs of libp2p. Empty if the host accepts no connections. */
  readonly addresses: readonly string[];
  /** See `Transfer.addresses`. */
  readonly dataAddresses: readonly string[];
  /** By how many milliseconds the host's clock is ahead of the tracker's. */
  readonly clockAheadMs: number;
  /** The result of the host's last probes, for operators. */
  readonly dataProblem?: DataProblem | undefined;
  /** For operators. An older host does not send it, and drops it as the tracker. */
  readonly passthroughReason?: PassthroughReason | undefined;
}

/** A certificate in the list of hosts. */
export interface HostEntry {
  readonly peer: PeerId;
  readonly role: Role;
  readonly name: string;
  readonly zone: string;
  readonly hasClusterKey: boolean;
  /** The IP address from which the host has joined. Empty: unknown. */
  readonly address: string;
  /** The host's version of Quarry. Empty: the host has never connected. */
  readonly version: string;
}

export const MAX_ADDRESSES = 16;

/** Whether a host has lost its first address, which is the one in use. Its connections are then dead without a sign. */
export function hasMoved(before: Pick<Member, 'addresses'> | undefined, now: Pick<Member, 'addresses'>): boolean {
  const hostOf = (address: string): string | undefined => address.split('/')[2];
  const [first] = before?.addresses ?? [];
  return first !== undefined && !now.addresses.some((address) => hostOf(address) === hostOf(first));
}

/** A signed number in zigzag form. */
const signed = pb.mapped<number, number>(pb.uint(), {
  encode: (value) => (value < 0 ? -2 * Math.floor(value) - 1 : 2 * Math.floor(value)),
  decode: (value) => (value % 2 === 1 ? -(value + 1) / 2 : value / 2),
});

/** 0 means none. Unknown values of a later version do too. */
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
  clockAheadMs: [9, { ...signed, proto: 'sint64' }],
  dataProblem: [12, noneOrOneOf(dataProblems)],
  passthroughReason: [13, noneOrOneOf(passthroughReasons)],
});
