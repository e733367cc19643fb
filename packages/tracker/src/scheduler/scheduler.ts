import { MAX_SEGMENTS_PER_PACK } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import type { Scheduler } from '../segments/scheduler-port.ts';
import type { PackHolding } from '../segments/segment-messages.ts';
import { Dispatcher } from './dispatcher.ts';
import { createHost, partialBit, wholeBit } from './model.ts';
import { Registry } from './registry.ts';
import { applyUpdate } from './updates.ts';

const allSegments = Array.from({ length: MAX_SEGMENTS_PER_PACK }, (_, segment) => segment);

/** Tests pass a registry to examine it. */
export function createScheduler(registry: Registry = new Registry()): Scheduler {
  const dispatcher = new Dispatcher(registry);
  const leave = (peer: PeerId): void => {
    const host = registry.hosts.get(peer);
    if (host !== undefined) registry.remove(host);
  };
  return {
    join(host, nowMs) {
      leave(host.peer);
      registry.add(createHost(host, nowMs));
    },
    leave,
    update(peer, update, nowMs) {
      const host = registry.hosts.get(peer);
      if (host !== undefined) applyUpdate(registry, dispatcher.monitor, host, update, nowMs);
    },
    decide: (nowMs, { isSettling }) => dispatcher.decide(nowMs, isSettling),
    holdings: (pack) => holdingsOf(registry, pack),
    atRisk: (seeder, minHolders) => atRisk(registry, seeder, minHolders),
    figures() {
      const hosts = [...registry.hosts.values()];
      const inBacklog = hosts.flatMap((host) => [...host.backlog.values()].map(({ segments }) => segments.length));
      return {
        streams: registry.streams.size,
        waitingSegments: [...hosts.map((host) => host.queue.length), ...inBacklog].reduce((a, b) => a + b, 0),
        originStreams: dispatcher.rootStreams,
        repeatedOriginStreams: dispatcher.repeatedRootStreams,
        setAside: hosts.flatMap(({ peer, setAside }) => (setAside ? [{ peer, reason: setAside.reason }] : [])),
      };
    },
  };
}

function* holdingsOf(registry: Registry, pack: PackId): Iterable<readonly [PeerId, PackHolding]> {
  for (const { peer, holdings } of registry.hosts.values()) {
    const mask = holdings.get(pack);
    if (mask === undefined) continue;
    const having = (bit: typeof wholeBit): number[] => allSegments.filter((segment) => (mask & bit(segment)) !== 0n);
    yield [peer, { pack, whole: having(wholeBit), partial: having(partialBit) }];
  }
}

function atRisk(registry: Registry, peer: PeerId, minHolders: number): ReturnType<Scheduler['atRisk']> {
  const seeder = registry.hosts.get(peer);
  const risks = new Set<string>();
  const needers = new Set<PeerId>();
  const verdicts = new Map<string, boolean>();
  const isAtRisk = (pack: PackId, index: number): boolean => {
    if (((seeder?.holdings.get(pack) ?? 0n) & wholeBit(index)) === 0n) return false;
    const segment = registry.packs.get(pack)?.segments.get(index);
    const nodes = [...(segment?.witnessed ?? [])].filter((host) => host.setAside === undefined);
    const seeders = [...registry.seeders].filter(
      ({ holdings }) => ((holdings.get(pack) ?? 0n) & wholeBit(index)) !== 0n,
    );
    return (
      new Set([...nodes, ...seeders].filter((host) => host !== seeder).map((host) => host.machine)).size < minHolders
    );
  };
  const examine = (needer: PeerId, pack: PackId, index: number): void => {
    const key = `${pack}/${index}`;
    if (!verdicts.has(key)) verdicts.set(key, isAtRisk(pack, index));
    if (verdicts.get(key) !== true) return;
    risks.add(key);
    needers.add(needer);
  };
  for (const host of registry.hosts.values()) {
    for (const { pack, index } of host.needs.keys()) examine(host.peer, pack.id, index);
    for (const { pack, segments } of host.backlog.values())
      if (seeder?.holdings.has(pack) === true) for (const index of segments) examine(host.peer, pack, index);
  }
  return { segments: risks.size, needers: [...needers] };
}
