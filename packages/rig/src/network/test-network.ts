import { createSemaphore } from '@quarry/runtime';
import type { Abortable, Clock, Lifecycle } from '@quarry/runtime';
import { runToEnd } from '../system/processes.ts';
import { NetworkError } from './network-error.ts';
import {
  buildNetwork,
  inFabric,
  ownForwarding,
  plugIn,
  portSpeed,
  segmentRunOf,
  setOwnSpeeds,
  setStoreSpeed,
  switchSpeeds,
} from './fabric.ts';
import type { Batch, Speeds } from './fabric.ts';
import { netOption, newNetworkPrefix, removeNetwork, removeStaleNetworks, whyNoTestNetwork } from './namespaces.ts';
import { FRAME_HEADER_BYTES, machinesOf, planNetwork } from './network-plan.ts';
import type { Machine, NetworkNeeds, NetworkPlan } from './network-plan.ts';

/**
 * With more hosts than this, CPU contention makes the daemons slow to respond. With 200 hosts, requests to seeders
 * timed out, and downloads were abandoned and restarted before they made any progress.
 */
export const MAX_RESPONSIVE_HOSTS = 20;

/**
 * The load test's network. Each host is a network namespace with a rate-limited link, and each rack (zone) has a switch
 * with a rate-limited uplink. The origin has its own link and is outside all racks. The harness itself runs outside
 * these namespaces and talks to the daemons over Unix sockets and pipes.
 */
export interface TestNetwork {
  /** In scenario order. */
  readonly hosts: readonly Place[];
  /** The machine that runs Glance and the seeders. They share one link, which represents the Glance store's link. */
  readonly origin: Place;
  /** Applies the scenario's rate limits. Links are unlimited before the first call and after `unshape`. */
  shape(options: Abortable): Promise<void>;
  unshape(options: Abortable): Promise<void>;
  /** Scales a host's link rate by a factor between 0 and 1. Valid only after `shape`. */
  setLinkFactor(host: number, factor: number, options: Abortable): Promise<void>;
  /** Partitions these hosts from all other hosts and the origin, or reconnects them. Packets are dropped silently. */
  setPartitioned(hosts: readonly number[], isPartitioned: boolean, options: Abortable): Promise<void>;
  /** Payload bytes sent by the origin: the kernel's byte counter minus packet headers. */
  originOutBytes(options: Abortable): Promise<number>;
}

export interface Place {
  /** The name used in the scenario, such as `host-07`. */
  readonly name: string;
  /** The IPv4 address at which the other machines reach this one. */
  readonly address: string;
  /**
   * Command prefix that runs a command on this machine. The command dies with the harness, even if the harness is
   * killed.
   */
  readonly prefix: readonly string[];
}

export function placeOf({ hosts }: TestNetwork, host: number): Place {
  const place = hosts[host];
  if (!place) throw new RangeError(`the scenario has no host ${host}`);
  return place;
}

export interface TestNetworkDeps {
  readonly clock: Clock;
  readonly lifecycle: Lifecycle;
  /** Prints a status line. */
  readonly note?: (line: string) => void;
}

/**
 * Cleans up after killed harnesses, then creates the namespaces, switches and links. `shape` and `unshape` also heal
 * all partitions and reset all link factors. Closing the lifecycle kills every process in the network and removes the
 * network, even if it is only partly built.
 * @throws NetworkError STORM_IMPOSSIBLE_HERE, STORM_UNSUPPORTED; PartError; the signal's reason
 */
export async function createTestNetwork(
  { clock, lifecycle, note }: TestNetworkDeps,
  { storm, signal }: { readonly storm: NetworkNeeds; readonly signal: AbortSignal },
): Promise<TestNetwork> {
  const why = whyNoTestNetwork();
  if (why !== undefined) throw new NetworkError('STORM_IMPOSSIBLE_HERE', why);
  signal.throwIfAborted();
  await removeStaleNetworks({ clock }, ({ message }) =>
    note?.(`could not clean up after a killed load test: ${message}`),
  );
  const prefix = await newNetworkPrefix();
  const plan = planNetwork(storm, prefix);
  const runBytes = segmentRunOf(plan);
  const building = buildNetwork(plan, runBytes, { signal: AbortSignal.any([signal, lifecycle.signal]) });
  lifecycle.onClose('the test network', async () => {
    await building.catch(() => {}); // running commands could still create namespaces
    await removeNetwork(prefix, { clock });
  });
  await building;
  return operateNetwork(plan, runBytes);
}

function operateNetwork(plan: NetworkPlan, runBytes: number): TestNetwork {
  const factors = new Map<Machine, number>();
  const islands = createIslands(plan);
  let isShaped = false;
  const lock = createSemaphore(1);
  const speeds = (): Speeds => ({ isShaped, runBytes, factor: (machine) => factors.get(machine) ?? 1 });
  const recable = async ({ links, forwarding }: Recabling, abortOptions: Abortable): Promise<void> => {
    await inFabric(plan, 'ip', links, abortOptions);
    await inFabric(plan, 'bridge', forwarding, abortOptions);
  };
  const reset = async (shaped: boolean, abortOptions: Abortable): Promise<void> => {
    isShaped = shaped;
    factors.clear();
    await recable(islands.healAll(), abortOptions);
    await inFabric(plan, 'tc', switchSpeeds(plan, speeds()), abortOptions);
    await setOwnSpeeds(machinesOf(plan), speeds(), abortOptions);
    await setStoreSpeed(plan, speeds(), abortOptions);
  };
  const hostAt = (index: number): Machine => {
    const host = plan.hosts[index];
    if (!host)
      throw new NetworkError(
        'STORM_BAD_ARGUMENT',
        `host ${index} does not exist: the network has ${plan.hosts.length} hosts`,
      );
    return host;
  };
  return {
    hosts: plan.hosts.map((host) => withPriority(plan, toPlace(host), 10)),
    origin: withPriority(plan, toPlace(plan.origin), -10),
    shape: (abortOptions) => lock.run(() => reset(true, abortOptions), abortOptions),
    unshape: (abortOptions) => lock.run(() => reset(false, abortOptions), abortOptions),
    setLinkFactor: (index, factor, abortOptions) =>
      lock.run(async () => {
        const host = hostAt(index);
        if (!isShaped || !(factor > 0 && factor <= 1))
          throw new NetworkError(
            'STORM_BAD_ARGUMENT',
            `cannot set link factor ${factor}: links must be rate-limited, and the factor must be above 0 and at most 1`,
          );
        factors.set(host, factor);
        await inFabric(plan, 'tc', [portSpeed(host, speeds())], abortOptions);
        await setOwnSpeeds([host], speeds(), abortOptions);
      }, abortOptions),
    setPartitioned: (indexes, isPartitioned, abortOptions) =>
      lock.run(async () => {
        for (const index of indexes) hostAt(index);
        await recable(isPartitioned ? islands.partition(indexes) : islands.heal(indexes), abortOptions);
      }, abortOptions),
    /**
     * A qdisc counts every segment on the wire with its headers, even if TCP handed over many segments in one batch.
     */
    async originOutBytes({ signal }) {
      const args = ['nsenter', netOption(plan.origin.namespace), 'tc', '-s', '-j', 'qdisc', 'show', 'dev', 'eth0'];
      const [counted] = JSON.parse((await runToEnd(args, { signal })).stdout) as [{ bytes: number; packets: number }];
      return Math.max(0, counted.bytes - counted.packets * FRAME_HEADER_BYTES);
    },
  };
}

function toPlace({ name, address, namespace }: Machine): Place {
  return { name, address, prefix: ['nsenter', netOption(namespace), 'setpriv', '--pdeathsig', 'KILL', '--'] };
}

/**
 * Sets a machine's CPU priority. The origin runs at a higher priority than the hosts, because in a real cluster it has
 * its own CPUs. With an equal share among 40 hosts, the tracker stalls for seconds and every host looks for another
 * tracker. Priorities are not used with few hosts, because a seeder that is faster than the hosts would send data that
 * they could fetch from each other.
 */
function withPriority({ hosts }: NetworkPlan, place: Place, niceness: number): Place {
  return hosts.length > MAX_RESPONSIVE_HOSTS ? { ...place, prefix: [...place.prefix, 'nice', `-n${niceness}`] } : place;
}

/** Commands that reconfigure the switches. `links` must be applied first. */
interface Recabling {
  readonly links: Batch;
  readonly forwarding: Batch;
}

/**
 * Implements network partitions. Hosts that are partitioned together are moved to a separate switch (an island), where
 * they can reach only each other. Interfaces keep their carrier and neighbor entries when they move, so TCP sees only
 * packet loss. Uplink rate limits do not apply within an island.
 */
interface Islands {
  /**
   * Adds a partition and keeps the existing ones. A host in two partitions can reach only hosts that are also in both.
   */
  partition(hosts: readonly number[]): Recabling;
  /** Heals the partition that consists of exactly these hosts. */
  heal(hosts: readonly number[]): Recabling;
  healAll(): Recabling;
}

function createIslands(plan: NetworkPlan): Islands {
  /** Keyed by the sorted, comma-separated host indexes. */
  const partitions = new Map<string, ReadonlySet<number>>();
  /** Each partitioned host's island. Hosts attached to their rack switch have no entry. */
  const islandOf = new Map<number, string>();
  const switches = new Map<string, string>();
  const recable = (): Recabling => {
    const links: string[] = [];
    const forwarding: string[] = [];
    for (const [host, machine] of plan.hosts.entries()) {
      const island = [...partitions].flatMap(([key, hosts]) => (hosts.has(host) ? [key] : [])).join('/');
      if (island === (islandOf.get(host) ?? '')) continue;
      if (island === '') {
        islandOf.delete(host);
        links.push(...plugIn(machine));
        forwarding.push(...ownForwarding(machine));
        continue;
      }
      islandOf.set(host, island);
      let name = switches.get(island);
      if (name === undefined) {
        name = `i${switches.size}`;
        switches.set(island, name);
        links.push(
          `link add name ${name} type bridge stp_state 0 forward_delay 0 mcast_snooping 0`,
          `link set ${name} up`,
        );
      }
      // This switch has no static entries, so address learning must be enabled.
      links.push(
        `link set ${machine.port} master ${name}`,
        `link set ${machine.port} type bridge_slave learning on flood on mcast_flood on bcast_flood on`,
      );
    }
    return { links, forwarding };
  };
  const keyOf = (hosts: readonly number[]): string => [...new Set(hosts)].sort((a, b) => a - b).join();
  return {
    partition(hosts) {
      partitions.set(keyOf(hosts), new Set(hosts));
      return recable();
    },
    heal(hosts) {
      partitions.delete(keyOf(hosts));
      return recable();
    },
    healAll() {
      partitions.clear();
      return recable();
    },
  };
}
