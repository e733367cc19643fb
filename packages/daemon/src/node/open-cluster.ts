import { setFlagsFromString } from 'node:v8';
import type { Clock, Lifecycle } from '@quarry/runtime';
import { createSwarm, parsePeerId, peerOfPublicKey, publicKeyOfPeer } from '@quarry/swarm';
import { findLinkSpeed, openNetwork } from '../cluster/open-network.ts';
import { hostNames } from '../cluster/member-names.ts';
import { createMemberFigures, createMemberViews } from '../cluster/member-views.ts';
import { createRateRing, createTransferViews } from '../cluster/transfer-rates.ts';
import { openFetchHistory, openTraceExport } from '../fetch-records/open-fetch-records.ts';
import type { MetricTable } from '../metrics/core-metrics.ts';
import { openMetrics } from '../metrics/open-metrics.ts';
import type { OperatorState } from '../operator/operator-state.ts';
import type { Base, Disk } from './open-disk.ts';

type OpenClusterDeps = Base & Disk & { readonly operator: OperatorState; readonly metricSpecs: MetricTable };

const RATE_SECONDS = 900;
/** Twice the maximum number of hosts. */
const MAX_NAMES = 20_000;

/** The network, the swarm that transfers pieces over it, and everything that records these transfers. */
export type Cluster = Awaited<ReturnType<typeof openCluster>>;

export async function openCluster(deps: OpenClusterDeps, lifecycle: Lifecycle) {
  const { config, isOffline, self, signer, operator, clock } = deps;
  const configured = config.network.linkBytesPerSecond;
  const linkBytesPerSecond = configured < Infinity ? configured : await findLinkSpeed();
  const { metrics, observe } = openMetrics({ ...deps, directory: deps.storeDirectory }, lifecycle);
  const traces = isOffline ? undefined : await openTraceExport(config, { ...deps, metrics }, lifecycle);
  const options = { directory: config.node.dataDirectory, linkBytesPerSecond, traces };
  const history = await openFetchHistory(deps, options, lifecycle);
  const joined = {
    ...deps,
    identity: signer,
    banned: operator.banned.all,
    admits: (peer: string) => operator.admits(peer),
  };
  const { network, libp2p, figures: networkFigures } = await openNetwork(config, joined, lifecycle);
  const growHeap = createHeapRoom({ clock }, process);
  const swarm = createSwarm(
    {
      ...deps,
      network,
      observe(event) {
        history.observe(event);
        observe(event);
        growHeap();
      },
    },
    {
      role: self.role,
      zone: self.zone,
      host: self.host,
      ...operator.limits,
      linkBytesPerSecond: linkBytesPerSecond ?? 0,
      budget: isOffline ? { joinMs: 0 } : {}, // without a network there are no other nodes to wait for
    },
  );
  lifecycle.onClose('the swarm', () => swarm.close());
  const rates = createRateRing(clock, () => swarm.counters(), { seconds: RATE_SECONDS });
  lifecycle.onClose('traffic rates', () => rates.stop());
  const transfers = createTransferViews({ clock, self, fetches: () => swarm.fetches() });

  const publishers = config.trust.publishers.map((peer) => publicKeyOfPeer(parsePeerId(peer)));
  const trustsPeer = (peer: string): boolean => config.trust.publishers.includes(peer);
  const trustsKey = (key: Uint8Array): boolean =>
    [signer.publicKey, ...publishers].some((known) => Buffer.compare(known, key) === 0);
  const names = new Map<string, string>();
  const namesNow = (): ReadonlyMap<string, string> => {
    if (names.size > MAX_NAMES) names.clear();
    for (const [peer, name] of hostNames([{ ...self, addresses: network.addresses() }, ...swarm.members()]))
      names.set(peer, name);
    return names;
  };
  const memberViews = createMemberViews({ clock, trusts: trustsPeer });
  const ownFigures = createMemberFigures({
    ...deps,
    storeMaxBytes: config.store.maxBytes,
    swarm,
    rates,
    operator: operator.view,
  });
  memberViews.provide('figures', ownFigures);
  memberViews.provide('transfers', transfers);
  swarm.handle({
    onView: (view, query, from) => memberViews.answer(view, query, from),
    onBanned(peer, reason) {
      namesNow(); // a banned host is no member any more
      return operator.banned.add(peer, reason, network.hostOf(peer));
    },
    trustsSeeder: trustsPeer,
  });
  return {
    /** Configured, or reported by the system. Undefined: unknown. */
    linkBytesPerSecond,
    swarm,
    network,
    libp2p,
    networkFigures,
    /** Traffic of the last 15 minutes, second by second. */
    rates,
    /** Running downloads of this node. */
    transfers,
    ownFigures,
    memberViews,
    metrics,
    history,
    trust: { publishers },
    trustsPeer,
    trustsKey,
    peerOfKey: peerOfPublicKey,
    /** Names of all hosts by peer id, also of hosts that left or are banned. */
    hostNames: namesNow,
    /** The address at which a connected peer is reached. */
    hostOf: (peer: string) => network.hostOf(parsePeerId(peer)),
    /** Lets the heap grow for some seconds, as it does during a transfer. */
    growHeap,
  };
}

const SMALL_HEAP = '--optimize-for-size';

/**
 * While pieces move, the heap may triple before V8 collects everything. V8 counts the buffer of a piece as growth each
 * time it comes from the bulk thread. With the usual limit, a fifth of the CPU time went into garbage collection.
 */
const BUSY_FLAGS = ['--no-optimize-for-size', '--heap-growing-percent=200'];

/** Time after the last piece. */
const QUIET_MS = 10_000;

/**
 * The returned function lets the heap grow. Call it for each piece that arrives or leaves.
 * V8 reads these flags whenever it decides how often to collect
 * (Heap::ShouldOptimizeForMemoryUsage, MemoryController::GrowingFactor).
 */
export function createHeapRoom(
  deps: { readonly clock: Clock },
  { execArgv, setFlags = setFlagsFromString }: { execArgv: readonly string[]; setFlags?: (flags: string) => void },
): () => void {
  const { clock } = deps;
  // A node that waits is a guest on the hypervisor, so its heap gets its usual size again.
  const idleFlags = [...execArgv.filter((flag) => flag === SMALL_HEAP), '--heap-growing-percent=0'];
  let isBusy = false;
  let lastAtMs = 0;
  const restAfter = (ms: number): void => {
    clock.after(ms, () => {
      const leftMs = lastAtMs + QUIET_MS - clock.now();
      if (leftMs > 0) return restAfter(leftMs);
      isBusy = false;
      for (const flag of idleFlags) setFlags(flag);
    });
  };
  return () => {
    lastAtMs = clock.now();
    if (isBusy) return;
    isBusy = true;
    restAfter(QUIET_MS);
    for (const flag of BUSY_FLAGS) setFlags(flag);
  };
}
