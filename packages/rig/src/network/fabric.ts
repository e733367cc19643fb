/** Builds and reconfigures the test network with `ip`, `tc` and `bridge`. */
import type { Abortable } from '@quarry/runtime';
import { runToEnd } from '../system/processes.ts';
import { netOption } from './namespaces.ts';
import {
  FRAME_BYTES,
  largestSegmentRun,
  machinesOf,
  ownShapeFor,
  shapeFor,
  SPINE,
  SUBNET,
  tbfArgs,
  UNLIMITED,
} from './network-plan.ts';
import type { Machine, NetworkPlan } from './network-plan.ts';

/** Input lines for `ip -batch`, `tc -batch` or `bridge -batch`. */
export type Batch = readonly string[];

export interface Speeds {
  readonly isShaped: boolean;
  /** Fraction of the machine's nominal link rate, from 0 to 1. */
  factor(machine: Machine): number;
  readonly runBytes: number;
}

/**
 * Returns the size of a segment run (a GSO batch of TCP segments) for the slowest link. All links use this size,
 * because each batch crosses several of them.
 */
export function segmentRunOf(plan: NetworkPlan): number {
  const rates = machinesOf(plan).flatMap(({ upBytesPerSecond, downBytesPerSecond }) => [
    upBytesPerSecond,
    downBytesPerSecond,
  ]);
  return largestSegmentRun(Math.min(...rates));
}

export async function buildNetwork(plan: NetworkPlan, runBytes: number, options: Abortable): Promise<void> {
  const machines = machinesOf(plan);
  const namespaces = [plan.fabric, ...machines.map(({ namespace }) => namespace)];
  // Make this command die with the harness. Otherwise it could create namespaces after the next run has already cleaned
  // up.
  await runToEnd(['setpriv', '--pdeathsig', 'KILL', '--', 'ip', '-batch', '-'], {
    ...options,
    input: batchText(namespaces.map((name) => `netns add ${name}`)),
  });
  await runToEnd(['nsenter', netOption(plan.fabric), 'sh', '-c', settingScript(FABRIC_SETTINGS, 'true')], options);
  await inFabric(plan, 'ip', fabricLinks(plan), options);
  const entries = machines.flatMap((machine) => [
    ...ownForwarding(machine),
    ...(machine.zone === undefined ? [] : [`fdb add ${machine.mac} dev s${machine.zone} master static`]),
  ]);
  await inFabric(plan, 'bridge', entries, options);
  const unlimited: Speeds = { isShaped: false, runBytes, factor: () => 1 };
  await inFabric(plan, 'tc', switchSpeeds(plan, unlimited), options);
  await forEachConcurrently(machines, (machine) => {
    const script = settingScript(machineSettings(runBytes), `tc ${ownSpeed(machine, unlimited)} && exec ip -batch -`);
    const input = batchText(machineLinks(machine, plan, runBytes));
    return runToEnd(['nsenter', netOption(machine.namespace), 'sh', '-c', script], { ...options, input });
  });
}

function batchText(batch: Batch): string {
  return batch.map((line) => `${line}\n`).join('');
}

/** Builds a shell script that applies sysctl settings, skipping any that the kernel does not support. */
function settingScript(settings: Readonly<Record<string, string>>, then: string): string {
  const lines = Object.entries(settings).map(
    ([name, value]) => `[ ! -e /proc/sys/${name} ] || echo ${value} >/proc/sys/${name} || exit`,
  );
  return [...lines, then].join('\n');
}

/** Runs a batch of commands in the switches' namespace. */
export async function inFabric(
  plan: NetworkPlan,
  tool: 'ip' | 'tc' | 'bridge',
  batch: Batch,
  { signal }: Abortable,
): Promise<void> {
  if (batch.length === 0) return;
  await runToEnd(['nsenter', netOption(plan.fabric), tool, '-batch', '-'], { input: batchText(batch), signal });
}

const SHELLS = 4;
/** The size of a GSO batch on the loopback interfaces. */
const LOOPBACK_RUN_BYTES = 16_384;

/**
 * Sets the machines' egress rates. Each machine requires a process in its namespace, and a shell spawns those faster
 * than Node.js does.
 */
export async function setOwnSpeeds(machines: readonly Machine[], speeds: Speeds, { signal }: Abortable): Promise<void> {
  const shells = Array.from({ length: SHELLS }, (_, shell) =>
    machines.filter((_machine, index) => index % SHELLS === shell),
  );
  await forEachConcurrently(
    shells.filter((shell) => shell.length > 0),
    (shell) => {
      const lines = shell.map((machine) => `nsenter ${netOption(machine.namespace)} tc ${ownSpeed(machine, speeds)}`);
      return runToEnd(['sh', '-e'], { input: batchText(lines), signal });
    },
  );
}

/**
 * Limits the loopback interface of the origin's machine to the store's rate. Seeders run on that machine, and their
 * reads from Glance would otherwise bypass the store's link.
 */
export async function setStoreSpeed({ origin }: NetworkPlan, speeds: Speeds, { signal }: Abortable): Promise<void> {
  const shape = tbf(origin.upBytesPerSecond, { ...speeds, runBytes: LOOPBACK_RUN_BYTES }, ownShapeFor);
  const input = batchText([`qdisc replace dev lo root ${shape}`]);
  await runToEnd(['nsenter', netOption(origin.namespace), 'tc', '-batch', '-'], { input, signal });
}

/**
 * Returns the commands that rate-limit the switch ports: ingress for machines, and both directions for rack uplinks.
 */
export function switchSpeeds(plan: NetworkPlan, speeds: Speeds): Batch {
  return [
    ...machinesOf(plan).map((machine) => portSpeed(machine, speeds)),
    ...plan.uplinks.flatMap(({ upPort, downPort, upBytesPerSecond, downBytesPerSecond }) => [
      `qdisc replace dev ${upPort} root ${tbf(upBytesPerSecond, speeds)}`,
      `qdisc replace dev ${downPort} root ${tbf(downBytesPerSecond, speeds)}`,
    ]),
  ];
}

/** Returns the command that limits a machine's ingress rate at its switch port. */
export function portSpeed(machine: Machine, speeds: Speeds): string {
  return `qdisc replace dev ${machine.port} root ${tbf(machine.downBytesPerSecond * speeds.factor(machine), speeds)}`;
}

/** Returns the command that limits a machine's egress rate inside its namespace. */
function ownSpeed(machine: Machine, speeds: Speeds): string {
  return `qdisc replace dev eth0 root ${tbf(machine.upBytesPerSecond * speeds.factor(machine), speeds, ownShapeFor)}`;
}

function tbf(bytesPerSecond: number, { isShaped, runBytes }: Speeds, shape = shapeFor): string {
  return tbfArgs(isShaped ? shape(bytesPerSecond, runBytes) : UNLIMITED);
}

/**
 * Switches have static forwarding entries for all machines, with spanning tree, learning and flooding disabled. Frames
 * for a partitioned machine are therefore dropped instead of being flooded over every link. A rack switch floods only
 * to its uplink.
 */
const QUIET_BRIDGE = 'type bridge stp_state 0 forward_delay 0 mcast_snooping 0';
const QUIET_PORT = 'type bridge_slave learning off flood off mcast_flood off bcast_flood off';

/** Returns the commands that create the switches, the links between them and the links to all machines. */
function fabricLinks(plan: NetworkPlan): Batch {
  return [
    `link add name ${SPINE} ${QUIET_BRIDGE}`,
    `link set ${SPINE} up`,
    ...plan.uplinks.flatMap(({ rackSwitch, upPort, downPort }) => [
      `link add name ${rackSwitch} ${QUIET_BRIDGE}`,
      `link set ${rackSwitch} up`,
      `link add name ${upPort} type veth peer name ${downPort}`,
      `link set ${upPort} master ${rackSwitch}`,
      `link set ${upPort} type bridge_slave learning off flood on`,
      `link set ${downPort} master ${SPINE}`,
      `link set ${downPort} ${QUIET_PORT}`,
      `link set ${upPort} up`,
      `link set ${downPort} up`,
    ]),
    ...machinesOf(plan).flatMap((machine) => [
      `link add name ${machine.port} type veth peer name eth0 address ${machine.mac} netns ${machine.namespace}`,
      ...plugIn(machine),
      `link set ${machine.port} up`,
    ]),
  ];
}

/** Returns the commands that attach a machine to its switch. `ownForwarding` must be reapplied afterwards. */
export function plugIn({ port, zone }: Machine): Batch {
  return [`link set ${port} master ${zone === undefined ? SPINE : `z${zone}`}`, `link set ${port} ${QUIET_PORT}`];
}

export function ownForwarding({ mac, port }: Machine): Batch {
  return [`fdb add ${mac} dev ${port} master static`];
}

/**
 * Returns the commands that configure a machine's namespace. All other machines are added as permanent neighbors,
 * because the kernel allows only 1024 dynamic entries across all namespaces (gc_thresh3).
 */
function machineLinks(machine: Machine, plan: NetworkPlan, runBytes: number): Batch {
  return [
    `link set lo mtu 8192 gso_max_size ${LOOPBACK_RUN_BYTES} up`,
    `link set eth0 gso_max_size ${runBytes}`,
    `address add ${machine.address}/16 dev eth0 noprefixroute`,
    'link set eth0 up',
    // CUBIC is the default on most hosts. It is set on the route, because a namespace's default is restricted to the
    // algorithms in net.ipv4.tcp_allowed_congestion_control.
    `route add ${SUBNET} dev eth0 src ${machine.address} congctl cubic`,
    ...machinesOf(plan).flatMap(({ address, mac }) =>
      mac === machine.mac ? [] : [`neighbour add ${address} lladdr ${mac} dev eth0 nud permanent`],
    ),
  ];
}

/** Minimum size of a TCP send buffer. Only half of the buffer holds payload, and the rest is kernel overhead. */
const MIN_SEND_BUFFER_BYTES = 64 * 1024;

/**
 * The sysctl settings for a machine's namespace.
 *
 * tcp_no_metrics_save: TCP must not reuse metrics from earlier connections, because link rates change and one download
 * method must not benefit from another's run.
 *
 * tcp_wmem: the send buffer is scaled down with the links. The usual 4 MiB holds 3 ms of data at 10 Gbit/s, but 4 s at
 * 8 Mbit/s. With that size, a seeder wrote an entire image immediately, and the data then took half a minute to drain.
 *
 * tcp_retries2: by default, TCP closes a connection if the sender's queue is full 15 times in a row (tcp_probe_timer in
 * Linux). This raises the limit to its maximum.
 *
 * tcp_min_tso_segs: all connections send GSO batches of the same size, because a connection with larger batches would
 * get a larger share of a common link.
 */
function machineSettings(runBytes: number): Readonly<Record<string, string>> {
  return {
    'net/ipv6/conf/all/disable_ipv6': '1',
    'net/ipv6/conf/default/disable_ipv6': '1',
    'net/ipv4/tcp_no_metrics_save': '1',
    'net/ipv4/tcp_wmem': `4096 16384 ${Math.max(MIN_SEND_BUFFER_BYTES, 8 * runBytes)}`,
    'net/ipv4/tcp_retries2': '255',
    'net/ipv4/tcp_min_tso_segs': String(Math.max(1, Math.floor(runBytes / FRAME_BYTES))),
  };
}

/** Keeps bridged traffic out of netfilter, and disables IPv6. */
const FABRIC_SETTINGS: Readonly<Record<string, string>> = {
  'net/ipv6/conf/all/disable_ipv6': '1',
  'net/ipv6/conf/default/disable_ipv6': '1',
  'net/bridge/bridge-nf-call-iptables': '0',
  'net/bridge/bridge-nf-call-ip6tables': '0',
  'net/bridge/bridge-nf-call-arptables': '0',
};

/** Number of `tc`, `ip` and similar commands that two cores can usefully run concurrently. */
const CONCURRENCY = 4;

/**
 * Runs `work` for each item, four at a time. After a failure it starts no new items, waits for the running ones, and
 * rejects with that failure.
 */
async function forEachConcurrently<T>(items: readonly T[], work: (item: T) => Promise<unknown>): Promise<void> {
  const left = items.values();
  let failure: { readonly error: unknown } | undefined;
  const worker = async (): Promise<void> => {
    for (const item of left) {
      if (failure) return;
      await work(item).catch((error: unknown) => (failure ??= { error }));
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  if (failure) throw failure.error;
}
