import type { Storm } from '@quarry/scenario';
import { NetworkError } from './network-error.ts';

/** The fields of a scenario that define its network. */
export type NetworkNeeds = Pick<Storm, 'hosts' | 'zones' | 'origin'>;

/** A host or the origin, attached either to its rack's switch or to the spine. */
export interface Machine {
  readonly name: string;
  readonly namespace: string;
  readonly address: string;
  readonly mac: string;
  /** The switch-side interface. Inside the machine's namespace, the interface is `eth0`. */
  readonly port: string;
  /** Undefined if the machine is not in a rack. */
  readonly zone: number | undefined;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

/** The link between a rack switch and the spine. */
export interface Uplink {
  readonly rackSwitch: string;
  /** The interface on the rack switch. */
  readonly upPort: string;
  /** The interface on the spine. */
  readonly downPort: string;
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

export interface NetworkPlan {
  /** The namespace that contains all switches. */
  readonly fabric: string;
  readonly hosts: readonly Machine[];
  readonly origin: Machine;
  readonly uplinks: readonly Uplink[];
}

export const SPINE = 'spine';
export const SUBNET = '10.88.0.0/16';
const MAX_HOSTS = 2_000;

/**
 * Assigns interface names and addresses, which are the same in every run.
 * @throws NetworkError STORM_UNSUPPORTED
 */
export function planNetwork({ hosts, zones, origin }: NetworkNeeds, prefix: string): NetworkPlan {
  if (hosts.length > MAX_HOSTS)
    throw new NetworkError(
      'STORM_UNSUPPORTED',
      `too many hosts: ${hosts.length} requested, but the maximum is ${MAX_HOSTS}`,
    );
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
 * Traffic shaping parameters for one direction of a link, for `tc qdisc … tbf`. All sizes are in bytes and include
 * headers.
 *
 * Measured with 40 connections on two busy cores, links of 2 to 100 Mbit/s achieve 99.9% to 100.3% of their rate
 * without packet loss, and 1 Gbit/s links achieve 98%. htb with 32 classes was less fair: some connections got half the
 * throughput of others.
 */
export interface LinkShape {
  readonly rateBytesPerSecond: number;
  readonly burstBytes: number;
  readonly queueBytes: number;
}

/**
 * The shape of an unlimited link. Its rate of 12.5 GB/s is more than two veths and a bridge can reach. The link still
 * uses tbf, so that changing the rate preserves counters and queued packets.
 */
export const UNLIMITED: LinkShape = Object.freeze({
  rateBytesPerSecond: 12.5e9,
  burstBytes: 16 << 20,
  queueBytes: 32 << 20,
});

/** Size of an Ethernet frame with a 1500-byte MTU, and its TCP payload when timestamps are enabled. */
export const FRAME_BYTES = 1514;
export const FRAME_PAYLOAD_BYTES = 1448;
export const FRAME_HEADER_BYTES: number = FRAME_BYTES - FRAME_PAYLOAD_BYTES;

/** The link rate (20 Mbit/s) from which TCP batches at least four segments instead of two. */
const FOUR_SEGMENTS_FROM = 2.5e6;

/**
 * Returns the size of a segment run (GSO batch): the most bytes that TCP hands to a link at once. A run holds 2 ms of
 * data at the link rate, but at least four segments. Below 20 Mbit/s the minimum is two segments, because with four, 40
 * connections overflowed the queue at 2 and 5 Mbit/s: some were starved while others got twice their share.
 *
 * A connection has at most two runs queued in total (TCP small queues). Short runs therefore keep queues short and
 * sharing fair, but cost more CPU time. On two busy cores, 1 GB costs 4 to 5 s with two segments per run, 1.6 s with
 * four, and 0.5 s with 64 KiB.
 */
export function largestSegmentRun(rateBytesPerSecond: number): number {
  const least = rateBytesPerSecond < FOUR_SEGMENTS_FROM ? 2 : 4;
  return Math.round(Math.min(65_536, Math.max(least * FRAME_BYTES, rateBytesPerSecond * 0.002)));
}

/**
 * Returns the tbf parameters for a link. `runBytes` is the GSO batch size from `largestSegmentRun`. The token bucket
 * holds a full batch, because tbf would otherwise spend CPU time splitting it.
 */
export function shapeFor(rateBytesPerSecond: number, runBytes: number): LinkShape {
  if (rateBytesPerSecond === Infinity) return UNLIMITED;
  return {
    rateBytesPerSecond: Math.max(1, Math.round(rateBytesPerSecond)),
    // At least 8 ms, because the timer can fire that late when both cores are busy.
    burstBytes: Math.round(Math.max(2 * 1.1 * runBytes, rateBytesPerSecond * 0.008)),
    // Two GSO batches for each of 42 connections, to avoid packet loss. Capped at 200 ms, but never less than 256 KiB.
    queueBytes: Math.round(Math.max(256 << 10, Math.min(84 * runBytes, rateBytesPerSecond * 0.2))),
  };
}

/** Length of a network card's transmit queue (txqueuelen in Linux). */
const CARD_RUNS = 1000;

/**
 * Returns the shape for the sender's side of a link, which needs a longer queue than the switch port. While the
 * sender's queue is full, TCP retries every 0.5 s and closes the connection after at most 255 attempts. With a queue as
 * short as the switch port's, 10% of downloads failed when Glance served 300 hosts.
 */
export function ownShapeFor(rateBytesPerSecond: number, runBytes: number): LinkShape {
  const shape = shapeFor(rateBytesPerSecond, runBytes);
  return { ...shape, queueBytes: Math.max(shape.queueBytes, CARD_RUNS * runBytes) };
}

/** Formats the arguments for `tc qdisc replace dev NAME root`. */
export function tbfArgs(shape: LinkShape): string {
  return `handle 1: tbf rate ${shape.rateBytesPerSecond}bps burst ${shape.burstBytes}b limit ${shape.queueBytes}b`;
}
