/** The daemon's side of `quarry purge`. See `images/purges.ts` for what makes a cluster-wide purge last. */
import type { PeerId } from '@quarry/content';
import { createLifecycle, isSameName, isTimeout, unlessAborted, within } from '@quarry/runtime';
import { decodeSetting, isSignedByCluster, MAX_PURGES } from '@quarry/tracker';
import type { PurgedImages, PurgeReport, PurgeRequest } from '../../common/call-types.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import * as api from '../../control/control-api.ts';
import { routeOf, textOf, type CallRequest, type ControlRoute } from '../../control/control-call.ts';
import { createPurger, type Purger } from '../../images/purge-images.ts';
import { isGroup, targetOf } from '../../images/purges.ts';
import type { Base } from '../../node/base.ts';
import type { Cluster } from '../../node/open-cluster.ts';
import type { Disk } from '../../node/open-disk.ts';
import type { Images } from '../../node/open-images.ts';
import { describeHosts } from '../../operator/host-results.ts';
import type { OperatorState } from '../../operator/operator-state.ts';
import { confirmPurge, showHeld } from './api.ts';
import { askHeld, askToPurge, heldText, outcomeOfPurge, type PurgeClusterDeps } from './purge-cluster.ts';

interface PurgeParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly operator: OperatorState;
  readonly cluster: Cluster;
  readonly images: Images;
}

interface PurgeService {
  readonly routes: readonly ControlRoute[];
  /** Deletes the images that the saved purges cover. */
  readonly start: () => void;
  readonly close: () => Promise<void>;
}

const RESPOND_WITHIN_MS = 5000;
/** Keeps a host's response within the size limit for calls between hosts. */
const MAX_BORROWERS = 500;

export function servePurge(parts: PurgeParts): PurgeService {
  const { base, disk, cluster, images } = parts;
  const { clock } = base;
  const self = disk.self.peer;
  const purger = createPurger({ ...disk, clock, labels: images.labels, images: images.imageLifecycle });
  const deps = { self, clock, swarm: cluster.swarm, hostList: cluster.hostList, hostNames: cluster.hostNames };
  const following = followPurges(parts, purger);

  const preview = routeOf(api.previewPurge, async (request) => {
    const { what, target, isClusterWide } = await readRequest(parts, request);
    const { images: listed, bytes } = await purger.preview(target, request);
    if (!isClusterWide) {
      if (listed.length + bytes === 0 && what !== 'all') throw notFound(what, 'this host does not have');
      return { images: listed, bytes };
    }
    const { answers, missed } = await askHeld(deps, target, request);
    const held = new Map(answers).set(self, { images: listed.length, bytes });
    const resultOf = describeHosts(deps);
    const hosts = Array.from(held, ([peer, own]) => resultOf(peer, 'done', `holds ${heldText(own)}`));
    return { images: listed, bytes, hosts: [...hosts, ...missed] };
  });
  const purge = routeOf(api.purgeImages, async (request) => {
    const { what, target, isClusterWide } = await readRequest(parts, request);
    if (isClusterWide) return await purgeCluster(parts, { ...deps, purger }, { what, target }, request);
    const { images: listed, bytes } = await purger.preview(target, request);
    if (listed.length + bytes === 0 && what !== 'all') throw notFound(what, 'this host does not have');
    const purged = await purger.purge(target, request);
    const { state, detail } = outcomeOfPurge(purged.leftBytes, undefined);
    const hosts = state === 'done' ? undefined : [describeHosts(deps)(self, state, detail)];
    return { ...purged, clusterWideCount: 0, hosts };
  });
  return { ...following, routes: [preview, purge, ...following.routes] };
}

async function readRequest(parts: PurgeParts, { args, signal }: CallRequest<PurgeRequest>) {
  const { disk, operator, images } = parts;
  const isClusterWide = args.isClusterWide === true;
  if (isClusterWide && disk.self.role !== 'seeder')
    throw new DaemonError(
      'DAEMON_BAD_REQUEST',
      'only a seeder can delete images cluster-wide. Run the command on a seeder',
    );
  checkCache(parts);
  const text = textOf(args, 'what');
  let what = isGroup(text) ? text : await images.names.find(text, { isLocal: !isClusterWide, signal });
  // No record has the name of an image that was already purged, but the operator must be able to repeat the command.
  if (isClusterWide && what === text && !isGroup(text)) {
    const isIt = ([image, name, isOfUser]: readonly [string, string, boolean?]): boolean =>
      !isOfUser && isSameName(name, text) && operator.settings.purges.has(targetOf(image));
    what = images.labels.all().findLast(isIt)?.[0] ?? text;
  }
  return { what, target: targetOf(what), isClusterWide };
}

async function purgeCluster(
  { operator, cluster, images }: PurgeParts,
  deps: PurgeClusterDeps & { readonly purger: Purger },
  { what, target }: { readonly what: string; readonly target: string },
  request: CallRequest<PurgeRequest>,
): Promise<PurgeReport> {
  const { self, purger } = deps;
  const { purges } = operator.settings;
  if (!purges.has(target) && purges.size >= MAX_PURGES)
    throw new DaemonError(
      'DAEMON_BAD_REQUEST',
      `nothing was purged, because a cluster can remember purges of only ${MAX_PURGES} images and projects. Delete the images from Glance, or purge each host separately`,
    );

  // 1. Note what each host holds, because hosts start deleting as soon as they learn of the purge.
  const own = await purger.preview(target, request);
  const before = await askHeld(deps, target, request);
  const held = new Map(before.answers).set(self, { images: own.images.length, bytes: own.bytes });
  const isNowhere = before.missed.length === 0 && held.values().every((one) => one.images + one.bytes === 0);
  // An earlier purge does not prove that a project exists, because an offline host may have hidden a mistyped ID.
  const isKnown = images.purges.isKnown(target) || (!isGroup(what) && purges.has(target));
  if (isNowhere && what !== 'all' && !isKnown) throw notFound(what, 'no host has');

  // 2. Issue the purge. Hosts of older versions understand only tombstones.
  const { setting } = await cluster.swarm.issueSetting({ kind: 'purge', target }, request);
  for (const record of new Map(own.records.map((one) => [`${one.ref} ${one.hash?.value}`, one])).values())
    await images.imageLifecycle.publishTombstone(record, { isPurge: true });

  // 3. Have each host confirm that the data is gone.
  const [purged, { answers, missed }] = await Promise.all([
    purger.purge(target, request),
    askToPurge(deps, setting, request),
  ]);
  const all = new Map<PeerId, Pick<PurgedImages, 'leftBytes' | 'borrowers'>>(answers).set(self, purged);
  const resultOf = describeHosts(deps);
  const hosts = Array.from(all, ([peer, { leftBytes }]) => {
    const { state, detail } = outcomeOfPurge(leftBytes, held.get(peer));
    return resultOf(peer, state, detail);
  });
  return {
    images: own.images.map(({ image }) => image),
    packs: own.packs,
    bytes: own.bytes,
    leftBytes: purged.leftBytes,
    clusterWideCount: own.images.length,
    borrowers: [...new Set(all.values().flatMap(({ borrowers }) => borrowers))],
    hosts: [...hosts, ...missed],
  };
}

/** Applies the saved purges at startup and new ones as they arrive, and answers a seeder that issues one. */
function followPurges(parts: PurgeParts, purger: Purger): PurgeService {
  const { base, disk, operator } = parts;
  const { clock, logger } = base;
  const { settings } = operator;
  const lifecycle = createLifecycle();
  const running = new Map<string, Promise<PurgedImages>>();
  let catchingUp = Promise.resolve();
  let isQueued = false;
  const catchUp = (): void => {
    if (isQueued || settings.purges.size === 0) return;
    isQueued = true;
    catchingUp = catchingUp
      .then(() => {
        isQueued = false;
        return purger.catchUp(settings.purges, lifecycle);
      })
      .catch((error: unknown) => {
        if (!lifecycle.signal.aborted) logger.error('cannot delete purged images', { error });
      });
  };
  settings.onPurge(catchUp);
  const close = async (): Promise<void> => {
    await lifecycle.close();
    await Promise.allSettled([catchingUp, ...running.values()]);
  };

  const report = routeOf(showHeld, async ({ args, signal }) => {
    checkCache(parts);
    const { images, bytes } = await purger.preview(textOf(args, 'target'), { signal });
    return { images: images.length, bytes };
  });
  const confirm = routeOf(confirmPurge, async ({ args, signal }) => {
    const encoded = textOf(args, 'setting');
    const setting = decodeSetting(Buffer.from(encoded, 'base64'));
    if (setting.change.kind !== 'purge' || !isSignedByCluster(setting, disk.credentials.cluster))
      throw new DaemonError('DAEMON_BAD_REQUEST', 'the purge is not signed by a seeder of this cluster');
    await settings.keep(setting);
    const purging = running.get(encoded) ?? purger.purge(setting.change.target, lifecycle);
    running.set(encoded, purging);
    const settled = Promise.allSettled([purging]);
    try {
      await within(clock, RESPOND_WITHIN_MS, signal, (options) => unlessAborted(settled, options));
    } catch (error) {
      if (isTimeout(error)) return { state: 'deleting' } as const;
      throw error;
    }
    running.delete(encoded);
    const { leftBytes, borrowers } = await purging;
    checkCache(parts);
    return { state: 'deleted', leftBytes, borrowers: borrowers.slice(0, MAX_BORROWERS) } as const;
  });
  return { routes: [report, confirm], start: catchUp, close };
}

/** A failing cache appears empty. */
function checkCache({ disk }: PurgeParts): void {
  if (disk.isCacheFailing())
    throw new DaemonError(
      'DAEMON_DIRECTORY_UNUSABLE',
      'the cache disk is failing, so it may still contain the images: repair or erase it',
    );
}

function notFound(what: string, subject: string): DaemonError {
  const object = isGroup(what) ? 'images of' : 'the image';
  const hint = isGroup(what) ? ". Specify the project's full ID" : '';
  return new DaemonError('DAEMON_IMAGE_NOT_FOUND', `${subject} ${object} ${JSON.stringify(what)}${hint}`, {
    details: { what },
  });
}
