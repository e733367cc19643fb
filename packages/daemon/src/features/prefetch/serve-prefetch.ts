/** A prefetch pins each image on each selected host. The hosts persist the pins, and this daemon stores nothing. */
import { chunkNeeds, isGlanceId, publicScope } from '@quarry/content';
import type { Manifest, PackDescriptor, PackCache } from '@quarry/content';
import type { FoundManifest } from '@quarry/download';
import { chooseHosts, countReplicas, createTask, followPins, isOpenTask, nameOfPin, removePins } from '@quarry/pins';
import type { PinTask, RequestPins } from '@quarry/pins';
import { createSemaphore, errorCode, sumBy } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { HostList } from '../../cluster/host-list.ts';
import { findMember, withoutIpAddresses } from '../../cluster/member-names.ts';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import type { WorkOptions } from '../../control/control-call.ts';
import { findDescriptors } from '../../images/list-images.ts';
import type { Shelved } from '../../node/connect-shelved.ts';
import { DEFAULT_LIFETIME_MS } from './api.ts';
import type { Coverage, PrefetchedNode, PrefetchReport, PrefetchRequest, RemovalReport } from './api.ts';
import { OFFLINE } from './prefetch-results.ts';

export interface PrefetchDeps extends Pick<Shelved, 'findObstacle'> {
  readonly hostList: Pick<HostList, 'groupOf' | 'lastGroupOf'>;
  readonly cache: Pick<PackCache, 'findPack'>;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'absentMembers' | 'holdings' | 'findDescriptor'>;
  readonly requestPins: RequestPins;
  /** Finds the image specified by an operator, locally or on other hosts. */
  readonly find: (image: string, options: Abortable) => Promise<FoundManifest>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Creates the prefetch service. Its methods reject with DAEMON_BAD_REQUEST (unknown host or zone), DAEMON_NO_NODES or
 * DAEMON_IMAGE_NOT_FOUND.
 */
export function createPrefetch(deps: PrefetchDeps) {
  const { swarm, logger } = deps;
  /** Replica counts run one at a time, because each requires a large response from the tracker. */
  const counting = createSemaphore(1);
  const replicaCountOf = async (image: string, { signal }: Abortable): Promise<number | null> => {
    try {
      const { manifest } = await deps.find(image, { signal });
      return await counting.run(() => countNodesWith(deps, manifest, { signal }), { signal });
    } catch (error) {
      signal.throwIfAborted();
      logger.debug("cannot count an image's replicas", { image, error });
      return null;
    }
  };
  return {
    async start(
      request: PrefetchRequest,
      isWatched: boolean,
      { signal, onProgress }: WorkOptions,
    ): Promise<PrefetchReport> {
      const zones = new Map(listHosts(deps).map(({ peer, zone }) => [peer, zone]));
      const tasks = await findTasks(deps, request, { signal });
      const onAnswer = (): void =>
        onProgress?.({
          step: 'prefetching',
          doneBytes: sumBy(tasks, (one) => one.presentBytes),
          totalBytes: sumBy(tasks, (one) => one.wantedBytes),
        });
      await followPins(deps, tasks, { until: isWatched ? 'ended' : 'requested', onAnswer, signal });
      const nodes = tasks.map(({ host, pin, state, reason, wantedBytes, presentBytes }): PrefetchedNode => {
        return {
          image: pin.record.ref,
          peer: host,
          zone: zones.get(host) ?? '',
          state,
          reason,
          wantedBytes,
          presentBytes,
        };
      });
      const coverage: Coverage[] = [];
      for (const [image, own] of Map.groupBy(nodes, (node) => node.image)) {
        const byZone = [...Map.groupBy(own, ({ zone }) => zone)].map(
          ([zone, some]) => [zone, fractionOf(some)] as const,
        );
        const announced = isWatched ? await replicaCountOf(image, { signal }) : null;
        // The tracker's count can lag behind the hosts' own responses, so use whichever count is higher.
        const completeHosts = own.filter(({ state }) => state === 'complete').length;
        const copies = announced === null ? null : Math.max(announced, completeHosts);
        coverage.push({ image, all: fractionOf(own), zones: Object.fromEntries(byZone), copies });
      }
      return { state: stateOf(tasks), nodes, coverage };
    },
    async remove(all: PrefetchRequest, options: Abortable): Promise<RemovalReport> {
      const request = { ...all, images: await withoutUnsigned(deps, all.images, options) };
      const confirmed: string[] = [];
      const unconfirmed: string[] = [];
      // Host groups may have changed since the prefetch, so select hosts both with and without the group restrictions.
      const now = await findTasks(deps, request, options);
      const withoutGroups = await findTasks({ ...deps, findObstacle: () => undefined }, request, options);
      // A private pin's name contains its manifest ID, which must be revealed only to hosts that are allowed to read
      // the image.
      const mayHavePin = ({ host, pin }: PinTask): boolean =>
        pin.record.dedupScope === publicScope || deps.hostList.lastGroupOf(host) !== undefined;
      const byHost = Map.groupBy([...now, ...withoutGroups].filter(mayHavePin), ({ host }) => host);
      const offline = swarm.absentMembers().flatMap(({ peer }) => (byHost.has(peer) ? peer : []));
      for (const peer of offline) byHost.delete(peer);
      const removing = Array.from(byHost, async ([host, tasks]) => {
        const names = tasks.map(({ pin }) => nameOfPin(pin));
        if (await removePins(deps, host, names)) confirmed.push(host);
        else unconfirmed.push(host);
      });
      await Promise.all(removing);
      return { confirmed, unconfirmed, offline };
    },
  };
}

/**
 * Filters out the IDs of unsigned images, which cannot have pins to remove. An unknown name is kept so that it causes
 * an error later, and so is an image that is the only one in the list.
 */
async function withoutUnsigned(
  { find }: PrefetchDeps,
  images: readonly string[],
  options: Abortable,
): Promise<string[]> {
  const kept: string[] = [];
  for (const image of images) {
    const isUnsigned = await find(image, options).then(
      () => false,
      (error: unknown) => errorCode(error) === 'DAEMON_IMAGE_NOT_FOUND' && isGlanceId(image),
    );
    if (!isUnsigned || images.length === 1) kept.push(image);
  }
  return kept;
}

function listHosts({ swarm }: Pick<PrefetchDeps, 'swarm'>) {
  return [
    ...swarm.members().map((member) => ({ ...member, isOffline: false })),
    ...swarm.absentMembers().map((member) => ({ ...member, isOffline: true })),
  ];
}

async function findTasks(
  { swarm, find, findObstacle, hostList }: PrefetchDeps,
  request: PrefetchRequest,
  options: Abortable,
): Promise<PinTask[]> {
  const { lifeMs = DEFAULT_LIFETIME_MS, unnamed = [] } = request;
  const found = new Map<string, FoundManifest['record']>();
  for (const image of request.images) {
    const { record } = await find(image, options);
    found.set(record.ref, record);
  }
  const members = listHosts({ swarm });
  const certified = members.map((one) => ({
    ...withoutIpAddresses(one),
    rank: 2 * Number(one.isOffline) + Number(hostList.groupOf(one.peer) === undefined),
  }));
  const targets = { ...request, nodes: request.nodes.map((host) => findMember(host, certified)) };
  // A zone name resolves to a host if the zone has only one. That does not count as naming the host explicitly, which
  // would override its host group.
  const isName = (text: string): boolean =>
    !unnamed.includes(text) && !members.some(({ zone, host }) => zone === text && host !== text);
  const named = new Set(request.nodes.filter(isName).map((host) => findMember(host, certified)));
  const nodes = members.filter(({ role }) => role === 'node');
  if (nodes.length === 0)
    throw new DaemonError('DAEMON_NO_NODES', 'no other compute hosts are connected', { canRetry: true });
  return [...found.values()].flatMap((record) => {
    const { chosen, unknown } = chooseHosts(members, targets, record.ref);
    if (unknown.length > 0) {
      const known = nodes.map(({ peer, zone }) => `${peer} (${zone})`).join(', ');
      const message = `no such host or zone: ${unknown.join(', ')}. Compute hosts: ${known}`;
      throw new DaemonError('DAEMON_BAD_REQUEST', message, { details: { unknown } });
    }
    const obstacles = new Map(
      nodes.map(({ peer }) => [peer, findObstacle(record, { host: peer, isNamed: named.has(peer) })]),
    );
    const candidates = nodes.filter(({ peer }) => targets.nodes.includes(peer) || obstacles.get(peer) === undefined);
    const allowed = chooseHosts(candidates, targets, record.ref).chosen;
    // If no host is allowed to hold the image, keep the refused hosts so that the report shows why.
    return (allowed.length > 0 ? allowed : chosen).map(({ peer, isOffline }): PinTask => {
      const task = createTask(peer, { owner: 'prefetch', record, lifeMs });
      const reason = obstacles.get(peer);
      if (reason !== undefined) return { ...task, state: 'refused', reason };
      return isOffline ? { ...task, state: 'unreachable', reason: OFFLINE } : task;
    });
  });
}

async function countNodesWith(deps: PrefetchDeps, manifest: Manifest, { signal }: Abortable): Promise<number | null> {
  const { swarm } = deps;
  const descriptors = await findDescriptors(deps, manifest, signal);
  if (!descriptors) return null;
  const byId = new Map(descriptors.map((descriptor) => [descriptor.id, descriptor]));
  const chunks = chunkNeeds(manifest, (id) => byId.get(id) as PackDescriptor);
  const hosts = swarm.members().flatMap(({ role, peer }) => (role === 'node' ? peer : []));
  return await countReplicas(swarm.holdings, { chunks, hosts }, { signal });
}

function stateOf(tasks: readonly PinTask[]): PrefetchReport['state'] {
  if (tasks.some(isOpenTask)) return 'running';
  return tasks.every(({ state }) => state === 'complete') ? 'complete' : 'incomplete';
}

type Bytes = Pick<PinTask, 'presentBytes' | 'wantedBytes'>;

function fractionOf(all: readonly Bytes[]): number {
  const wantedBytes = sumBy(all, (one) => one.wantedBytes);
  return wantedBytes === 0 ? 1 : sumBy(all, (one) => one.presentBytes) / wantedBytes;
}
