import type { Storm } from '@quarry/scenario';
import { LoadTestError } from '../load-test-error.ts';

/** The part of a storm that defines its network. */
export type NetworkNeeds = Pick<Storm, 'hosts' | 'zones' | 'origin'>;

/** A host, or the origin. It is connected to the switch of its rack, or to the spine. */
export interface Machine {
  readonly name: string;
  readonly namespace: string;
  readonly address: string;
  readonly mac: string;
  /** Interface at the switch. The interface in the namespace of the machine is `eth0`. */
  readonly port: string;
  /** Undefined: in no rack. */
  readonly zone: number | undefined;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

/** The cable between the switch of a rack and the spine. */
export interface Uplink {
  readonly rackSwitch: string;
  /** Interface at the switch of the rack. */
  readonly upPort: string;
  /** Interface at the spine. */
  readonly downPort: string;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

export interface NetworkPlan {
  /** Namespace of all switches. */
  readonly fabric: string;
  readonly hosts: readonly Machine[];
  readonly origin: Machine;
  readonly uplinks: readonly Uplink[];
}

export const SPINE = 'spine';
export const SUBNET = '10.88.0.0/16';
const MAX_HOSTS = 2_000;

/** Chooses names and addresses, the same in each run. @throws LoadTestError STORM_UNSUPPORTED */
export function planNetwork({ hosts, zones, origin }: NetworkNeeds, prefix: string): NetworkPlan {
  if (hosts.length > MAX_HOSTS)
    throw new LoadTestError('STORM_UNSUPPORTED', `${hosts.length} hosts are too many: the maximum is ${MAX_HOSTS}`);
  const machine = (
    port: string,
    number: number,
    rest: Pick<Machine, 'name' | 'zone' | 'upBytesPerSecond' | 'downBytesPerSecond'>,
  ): Machine => {
    const high = Math.floor(number / 250);
    const low = 1 + (number % 250);
    return {
      ...rest,
      namespace: `${prefix}${port}`,
      address: `10.88.${high}.${low}`,
      mac: `02:51:0a:58:${hexByte(high)}:${hexByte(low)}`,
      port,
    };
  };
  const { bytesPerSecond } = origin;
  const store = {
    name: 'origin',
    zone: undefined,
    upBytesPerSecond: bytesPerSecond,
    downBytesPerSecond: bytesPerSecond,
  };
  return {
    fabric: `${prefix}fabric`,
    origin: machine('origin', 0, store),
    hosts: hosts.map((host, index) => machine(`h${index}`, 1 + index, host)),
    uplinks: zones.map(({ upBytesPerSecond, downBytesPerSecond }, index) => ({
      rackSwitch: `z${index}`,
      upPort: `u${index}`,
      downPort: `s${index}`,
      upBytesPerSecond,
      downBytesPerSecond,
    })),
  };
}

export function machinesOf(plan: NetworkPlan): readonly Machine[] {
  return [plan.origin, ...plan.hosts];
}

function hexByte(value: number): string {
  return value.toString(16).padStart(2, '0');
}

/**
 * Shape of one direction of a link, for `tc qdisc … tbf`. All sizes are in bytes and include headers. Measured with 40
 * connections on two busy cores: links of 2 to 100 Mbit/s carry 99.9 to 100.3 % of their rate, and lose no packet. At 1
 * Gbit/s it is 98 %. htb with 32 classes was worse: some connections got half as much as others.
 */
export interface LinkShape {
  readonly rateBytesPerSecond: number;
  readonly burstBytes: number;
  readonly queueBytes: number;
}

/**
 * For links without a limit. They use tbf too, so that a change of speed keeps counters and queued packets. Two veths
 * and a bridge carry less than 12.5 GB/s.
 */
export const UNLIMITED: LinkShape = Object.freeze({
  rateBytesPerSecond: 12.5e9,
  burstBytes: 16 << 20,
  queueBytes: 32 << 20,
});

/** An Ethernet frame with an MTU of 1500 bytes, and its payload with TCP timestamps. */
export const FRAME_BYTES = 1514;
export const FRAME_PAYLOAD_BYTES = 1448;
export const FRAME_HEADER_BYTES: number = FRAME_BYTES - FRAME_PAYLOAD_BYTES;

/** 20 Mbit/s. */
const FOUR_SEGMENTS_FROM = 2.5e6;

/**
 * Maximum number of bytes that TCP passes to a link at once: 2 ms of the link, but at least four segments, or two below
 * 20 Mbit/s. With four segments at 2 and 5 Mbit/s, 40 connections did not fit into a queue: some got nothing, and
 * others twice their share.
 *
 * A connection has at most two runs in all queues (TCP small queues). So short runs keep queues short and shares equal,
 * but need more CPU time: 4 to 5 s per GB with two segments, 1.6 s with four, 0.5 s with 64 KiB (on two busy cores).
 */
export function largestSegmentRun(rateBytesPerSecond: number): number {
  const least = rateBytesPerSecond < FOUR_SEGMENTS_FROM ? 2 : 4;
  return Math.round(Math.min(65_536, Math.max(least * FRAME_BYTES, rateBytesPerSecond * 0.002)));
}

/**
 * `runBytes`: result of `largestSegmentRun`. If a run does not fit into the bucket, tbf splits it, which needs CPU
 * time.
 */
export function shapeFor(rateBytesPerSecond: number, runBytes: number): LinkShape {
  if (rateBytesPerSecond === Infinity) return UNLIMITED;
  return {
    rateBytesPerSecond: Math.max(1, Math.round(rateBytesPerSecond)),
    // At least 8 ms, because the timer can be that late when both cores are busy.
    burstBytes: Math.round(Math.max(2 * 1.1 * runBytes, rateBytesPerSecond * 0.008)),
    // Two runs for each of 42 connections, so that no packet is lost. At most 200 ms, but at least 256 KiB.
    queueBytes: Math.round(Math.max(256 << 10, Math.min(84 * runBytes, rateBytesPerSecond * 0.2))),
  };
}

/** Length of the queue of a network card (Linux: txqueuelen). */
const CARD_RUNS = 1000;

/**
 * Shape at the sender. If this queue is full, TCP tries again every 0.5 s, and closes the connection after at most 255
 * times. With the queue of a switch, a store that sent to 300 hosts lost a tenth of its downloads.
 */
export function ownShapeFor(rateBytesPerSecond: number, runBytes: number): LinkShape {
  const shape = shapeFor(rateBytesPerSecond, runBytes);
  return { ...shape, queueBytes: Math.max(shape.queueBytes, CARD_RUNS * runBytes) };
}

/** For `tc qdisc replace dev NAME root`. */
export function tbfWords(shape: LinkShape): string {
  return `handle 1: tbf rate ${shape.rateBytesPerSecond}bps burst ${shape.burstBytes}b limit ${shape.queueBytes}b`;
}
