import { createSemaphore } from '@quarry/runtime';
import type { Abortable, Clock, Lifecycle } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import { runToEnd } from '../toolkit/processes.ts';
import {
  buildNetwork,
  inFabric,
  ownForwarding,
  plugIn,
  portSpeed,
  segmentRunOf,
  setOwnSpeeds,
  switchSpeeds,
} from './fabric.ts';
import type { Batch, Speeds } from './fabric.ts';
import { netOption, newNetworkPrefix, removeNetwork, removeStaleNetworks, whyNoTestNetwork } from './namespaces.ts';
import { FRAME_HEADER_BYTES, machinesOf, planNetwork } from './network-plan.ts';
import type { Machine, NetworkNeeds, NetworkPlan } from './network-plan.ts';

/**
 * More hosts than this share the processors so much that daemons answer late. With 200 hosts, seeders did not answer in
 * time, and downloads were given up and started again before they made progress.
 */
export const MAX_PROMPT_HOSTS = 20;

/**
 * The network of a storm: each host is a network namespace with a link of limited speed. Each rack (zone) has a switch
 * with an uplink of limited speed. The origin has its own link and is outside of all racks. The harness itself is in no
 * namespace: it talks to daemons over unix sockets and pipes.
 */
export interface TestNetwork {
  /** In the order of the storm. */
  readonly hosts: readonly Place[];
  /** Glance and the seeders. They share one link, like the link of the store. */
  readonly origin: Place;
  /** Limits the links as the storm says. Before the first call, and after `unshape`, they have no limit. */
  shape(options: Abortable): Promise<void>;
  unshape(options: Abortable): Promise<void>;
  /** Sets the link of a host to this part of its speed, 0 to 1. Only after `shape`. */
  setLinkFactor(host: number, factor: number, options: Abortable): Promise<void>;
  /** Separates these hosts from all others and from the origin, or connects them again. Packets are lost silently. */
  setPartitioned(hosts: readonly number[], isPartitioned: boolean, options: Abortable): Promise<void>;
  /** Payload that left the origin, in bytes: the counters of the kernel without the headers of packets. */
  originOutBytes(options: Abortable): Promise<number>;
}

export interface Place {
  /** As in the storm: `host-07`. */
  readonly name: string;
  /** IPv4 address for all other places. */
  readonly address: string;
  /** Written before a command to run it here. The command ends when the harness ends, even if that is killed. */
  readonly prefix: readonly string[];
}

export function placeOf({ hosts }: TestNetwork, host: number): Place {
  const place = hosts[host];
  if (!place) throw new RangeError(`the storm has no host ${host}`);
  return place;
}

export interface TestNetworkDeps {
  readonly clock: Clock;
  readonly lifecycle: Lifecycle;
  /** Prints a line. */
  readonly note?: (line: string) => void;
}

/**
 * Removes what killed harnesses left, then creates namespaces, switches and cables. `shape` and `unshape` also connect
 * all hosts again and reset all link factors. The end of the lifecycle kills all processes in the network and removes
 * it, also if it is incomplete.
 * @throws LoadTestError STORM_IMPOSSIBLE_HERE, STORM_UNSUPPORTED, STORM_PART_FAILED; the signal's reason
 */
export async function createTestNetwork(
  { clock, lifecycle, note }: TestNetworkDeps,
  { storm, signal }: { readonly storm: NetworkNeeds; readonly signal: AbortSignal },
): Promise<TestNetwork> {
  const why = whyNoTestNetwork();
  if (why !== undefined) throw new LoadTestError('STORM_IMPOSSIBLE_HERE', why);
  signal.throwIfAborted();
  await removeStaleNetworks({ clock }, ({ message }) => note?.(`a killed storm left something: ${message}`));
  const prefix = await newNetworkPrefix();
  const plan = planNetwork(storm, prefix);
  const runBytes = segmentRunOf(plan);
  const building = buildNetwork(plan, runBytes, { signal: AbortSignal.any([signal, lifecycle.signal]) });
  lifecycle.onClose('the storm network', async () => {
    await building.catch(() => {}); // commands that still run could create more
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
  };
  const hostAt = (index: number): Machine => {
    const host = plan.hosts[index];
    if (!host)
      throw new LoadTestError('STORM_BAD_ARGUMENT', `there is no host ${index}: there are ${plan.hosts.length}`);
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
          throw new LoadTestError('STORM_BAD_ARGUMENT', `a link without a limit, or a factor of ${factor}`);
        factors.set(host, factor);
        await inFabric(plan, 'tc', [portSpeed(host, speeds())], abortOptions);
        await setOwnSpeeds([host], speeds(), abortOptions);
      }, abortOptions),
    setPartitioned: (indexes, isPartitioned, abortOptions) =>
      lock.run(async () => {
        for (const index of indexes) hostAt(index);
        await recable(isPartitioned ? islands.cutOff(indexes) : islands.heal(indexes), abortOptions);
      }, abortOptions),
    /** A qdisc counts each segment on the wire with its headers, even if TCP passed many segments at once. */
    async originOutBytes({ signal }) {
      const words = ['nsenter', netOption(plan.origin.namespace), 'tc', '-s', '-j', 'qdisc', 'show', 'dev', 'eth0'];
      const [counted] = JSON.parse((await runToEnd(words, { signal })).stdout) as [{ bytes: number; packets: number }];
      return Math.max(0, counted.bytes - counted.packets * FRAME_HEADER_BYTES);
    },
  };
}

function toPlace({ name, address, namespace }: Machine): Place {
  return { name, address, prefix: ['nsenter', netOption(namespace), 'setpriv', '--pdeathsig', 'KILL', '--'] };
}

/**
 * A machine that serves many hosts has processors of its own in a real cluster, so it has priority here. With the share
 * of one host among 40, a tracker is silent for seconds, and all hosts look for another one. With few hosts there are
 * no priorities: a seeder that is faster than the hosts would send data that they could get from each other.
 */
function withPriority({ hosts }: NetworkPlan, place: Place, niceness: number): Place {
  return hosts.length > MAX_PROMPT_HOSTS ? { ...place, prefix: [...place.prefix, 'nice', `-n${niceness}`] } : place;
}

/** Commands for the switches. `links` come first. */
interface Recabling {
  readonly links: Batch;
  readonly forwarding: Batch;
}

/**
 * Hosts that are cut off together are connected to a separate switch: they reach only each other. Interfaces keep their
 * carrier and their neighbours when a cable moves to another switch, so TCP sees only silence. Within an island uplinks
 * have no limit.
 */
interface Islands {
  /** Earlier cuts remain. A host in two cuts reaches only hosts that are in both. */
  cutOff(hosts: readonly number[]): Recabling;
  /** Ends the cut of exactly these hosts. */
  heal(hosts: readonly number[]): Recabling;
  healAll(): Recabling;
}

function createIslands(plan: NetworkPlan): Islands {
  /** Keys are the sorted hosts, with commas. */
  const cuts = new Map<string, ReadonlySet<number>>();
  /** Island of each host. Hosts at the switch of their rack are missing. */
  const islandOf = new Map<number, string>();
  const switches = new Map<string, string>();
  const recable = (): Recabling => {
    const links: string[] = [];
    const forwarding: string[] = [];
    for (const [host, machine] of plan.hosts.entries()) {
      const island = [...cuts].flatMap(([key, hosts]) => (hosts.has(host) ? [key] : [])).join('/');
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
      // This switch has no static entries, so it learns addresses.
      links.push(
        `link set ${machine.port} master ${name}`,
        `link set ${machine.port} type bridge_slave learning on flood on mcast_flood on bcast_flood on`,
      );
    }
    return { links, forwarding };
  };
  const keyOf = (hosts: readonly number[]): string => [...new Set(hosts)].sort((a, b) => a - b).join();
  return {
    cutOff(hosts) {
      cuts.set(keyOf(hosts), new Set(hosts));
      return recable();
    },
    heal(hosts) {
      cuts.delete(keyOf(hosts));
      return recable();
    },
    healAll() {
      cuts.clear();
      return recable();
    },
  };
}
