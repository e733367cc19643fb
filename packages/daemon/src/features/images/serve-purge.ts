/** The daemon's side of `quarry purge`. See `images/purges.ts` for what makes a cluster-wide purge last. */
import { resolve } from 'node:path';
import { imageRef, isGlanceId, type PeerId } from '@quarry/content';
import {
  counted,
  createLifecycle,
  isSameName,
  isTimeout,
  unlessAborted,
  within,
  type Abortable,
} from '@quarry/runtime';
import { decodeSetting, isSignedByCluster, MAX_PURGES } from '@quarry/tracker';
import type { PurgedImages, PurgeReport, PurgeRequest, RemainingBaseFile } from '../../common/call-types.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import * as api from '../../control/control-api.ts';
import { routeOf, textOf, textsOf, type CallRequest, type ControlRoute } from '../../control/control-call.ts';
import { baseNameIn, baseNameOf, findBaseFiles } from '../../images/base-file-names.ts';
import { createPurger, type Purger } from '../../images/purge-images.ts';
import { isGroup, targetOf, targetsOfImage } from '../../images/purges.ts';
import type { Base } from '../../node/base.ts';
import type { Cluster } from '../../node/open-cluster.ts';
import type { Disk } from '../../node/open-disk.ts';
import type { Images } from '../../node/open-images.ts';
import { describeHosts, type HostResultDeps } from '../../operator/host-results.ts';
import type { OperatorState } from '../../operator/operator-state.ts';
import { confirmPurge, showHeld, type Remains } from './api.ts';
import { findOwned, type OwnedImages } from './find-owned.ts';
import { askHeld, askToPurge, heldText, outcomeOfPurge, type Outcome, type PurgeClusterDeps } from './purge-cluster.ts';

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

interface Selection extends PurgeRequest {
  readonly target: string;
  /** The images that a project owns, or the one that the operator has named. */
  readonly owned: OwnedImages;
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
    const { what, target, owned, isClusterWide } = await readRequest(parts, request);
    const options = { ...request, owned: new Set(owned.all.map(baseNameOf)) };
    const { images: listed, bytes } = await purger.preview(target, options);
    if (!isClusterWide) {
      if (listed.length + bytes === 0 && what !== 'all') throw notFound(what, 'this host does not have');
      return { images: listed, bytes };
    }
    const { answers, missed } = await askHeld(deps, target, options);
    const held = new Map(answers).set(self, { images: listed.length, bytes });
    const resultOf = describeHosts(deps);
    const hosts = Array.from(held, ([peer, own]) => resultOf(peer, 'done', `holds ${heldText(own)}`));
    return { images: listed, bytes, hosts: [...hosts, ...missed] };
  });
  const purge = routeOf(api.purgeImages, async (request) => {
    const selection = await readRequest(parts, request);
    const { what, target, owned, isClusterWide } = selection;
    if (isClusterWide) return await purgeCluster(parts, { ...deps, purger }, selection, request);
    const options = { ...request, owned: new Set(owned.all.map(baseNameOf)) };
    const { images: listed, bytes } = await purger.preview(target, options);
    if (listed.length + bytes === 0 && what !== 'all') throw notFound(what, 'this host does not have');
    const purged = await purger.purge(target, options);
    const selected = what === 'all' ? [] : [...owned.all, ...purged.images];
    const remains = { ...purged, baseFiles: await listBaseFiles(parts, new Set(selected.map(baseNameOf))) };
    const { state, detail } = withProblem(outcomeOfPurge(remains, undefined), owned.problem);
    const hosts = state === 'done' && detail === '' ? undefined : [describeHosts(deps)(self, state, detail)];
    const baseFiles = describeBaseFiles(deps, new Map([[self, remains]]), selected);
    return { ...purged, clusterWideCount: 0, baseFiles, hosts };
  });
  return { ...following, routes: [preview, purge, ...following.routes] };
}

async function readRequest(parts: PurgeParts, { args, signal }: CallRequest<PurgeRequest>): Promise<Selection> {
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
  if (isClusterWide && what === text && !isGroup(text))
    what =
      images.labels
        .all()
        .findLast(
          ([image, name, isOfUser]) =>
            !isOfUser && isSameName(name, text) && operator.settings.purges.has(targetOf(image)),
        )?.[0] ?? text;
  const [, project] = /^project:(.+)$/s.exec(what) ?? [];
  const named = { all: isGlanceId(what) ? [imageRef(what)] : [], ofPublic: [] };
  const owned = project === undefined ? named : await findOwned(images, project, { signal });
  return { what, target: targetOf(what), owned, isClusterWide };
}

async function purgeCluster(
  parts: PurgeParts,
  deps: PurgeClusterDeps & { readonly purger: Purger },
  { what, target, owned }: Selection,
  request: CallRequest<PurgeRequest>,
): Promise<PurgeReport> {
  const { operator, cluster, images } = parts;
  const { self, purger } = deps;
  const { purges } = operator.settings;
  if (!purges.has(target) && purges.size >= MAX_PURGES)
    throw new DaemonError(
      'DAEMON_BAD_REQUEST',
      `nothing was purged, because a cluster can remember purges of only ${MAX_PURGES} images and projects. Delete the images from Glance, or purge each host separately`,
    );
  const options = { ...request, owned: new Set(owned.all.map(baseNameOf)) };

  // 1. Note what each host holds, because hosts start deleting as soon as they learn of the purge.
  const own = await purger.preview(target, options);
  const before = await askHeld(deps, target, options);
  const held = new Map(before.answers).set(self, { images: own.images.length, bytes: own.bytes });
  const isNowhere = before.missed.length === 0 && held.values().every((one) => one.images + one.bytes === 0);
  // An earlier purge does not prove that a project exists, because an offline host may have hidden a mistyped ID.
  const isKnown =
    images.purges.isKnown(target) || (isGroup(what) ? owned.all.length > 0 || !!owned.problem : purges.has(target));
  if (isNowhere && what !== 'all' && !isKnown) throw notFound(what, 'no host has');

  // 2. Issue the purge, and one more for each owned image that hosts cannot tell is the project's.
  const { setting } = await cluster.swarm.issueSetting({ kind: 'purge', target }, request);
  const unmatched = own.records.filter((record) => !targetsOfImage(record).includes(target)).map(({ ref }) => ref);
  const problem = (await purgeEach(parts, [...unmatched, ...owned.ofPublic], request)) ?? owned.problem;

  // 3. Have each host confirm that the data is gone, and report what remains.
  const [purged, { answers, missed }] = await Promise.all([
    purger.purge(target, options),
    askToPurge(deps, setting, options),
  ]);
  const all = new Map(answers).set(self, { ...purged, baseFiles: await listBaseFiles(parts, options.owned) });
  const resultOf = describeHosts(deps);
  const hosts = Array.from(all, ([peer, remains]) => {
    const { state, detail } = withProblem(outcomeOfPurge(remains, held.get(peer)), peer === self ? problem : undefined);
    return resultOf(peer, state, detail);
  });
  // No manifest says which public image its packs came from, so Glance's metadata has to tell.
  const snapshots = isGroup(what) ? images.purges.findSnapshotsOf(new Set(owned.all)) : [];
  return {
    images: own.images.map(({ image }) => image),
    packs: own.packs,
    bytes: own.bytes,
    leftBytes: purged.leftBytes,
    clusterWideCount: own.images.length,
    borrowers: [...new Set([...all.values().flatMap(({ borrowers }) => borrowers), ...snapshots])],
    baseFiles: describeBaseFiles(deps, all, owned.all),
    hosts: [...hosts, ...missed],
  };
}

/** Issues a purge of each image. Resolves to an explanation if the cluster cannot remember them all. */
async function purgeEach({ operator, cluster }: PurgeParts, images: readonly string[], options: Abortable) {
  const { purges } = operator.settings;
  const { known = [], added = [] } = Object.groupBy(new Set(images.map(targetOf)), (target) =>
    purges.has(target) ? 'known' : 'added',
  );
  const fitting = added.slice(0, Math.max(0, MAX_PURGES - purges.size));
  const issue = (target: string) => cluster.swarm.issueSetting({ kind: 'purge', target }, options);
  await Promise.all([...known, ...fitting].map(issue));
  if (fitting.length === added.length) return undefined;
  return `${counted(added.length - fitting.length, 'public image')} can return, because a cluster remembers only ${MAX_PURGES} purges: delete the images from Glance`;
}

function withProblem(outcome: Outcome, problem: string | undefined): Outcome {
  return problem === undefined || outcome.state !== 'done' ? outcome : { state: 'failed', detail: problem };
}

/** Resolves to undefined if `_base` is unreadable. */
function listBaseFiles({ base }: PurgeParts, names: ReadonlySet<string>): Promise<string[] | undefined> {
  const directory = resolve(novaSectionOf(base.config).instancesPath, '_base');
  if (base.config.gateway.glance === '') return Promise.resolve([]); // this daemon does not serve Nova
  return findBaseFiles(directory, names).catch((error: unknown) => {
    base.logger.warn("cannot list Nova's base files", { directory, error });
    return undefined;
  });
}

function describeBaseFiles(
  deps: HostResultDeps,
  remains: ReadonlyMap<PeerId, Remains>,
  images: readonly string[],
): RemainingBaseFile[] {
  const resultOf = describeHosts(deps);
  const byName = new Map(images.map((image) => [baseNameOf(image), image]));
  return [...remains].flatMap(([peer, { baseFiles = [] }]) =>
    baseFiles.map((path) => {
      const image = byName.get(baseNameIn(path)) ?? '';
      return { peer, host: resultOf(peer, 'done', '').host, image, path };
    }),
  );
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
    const { images, bytes } = await purger.preview(textOf(args, 'target'), { owned: ownedIn(args), signal });
    return { images: images.length, bytes };
  });
  const confirm = routeOf(confirmPurge, async ({ args, signal }) => {
    const encoded = textOf(args, 'setting');
    const setting = decodeSetting(Buffer.from(encoded, 'base64'));
    if (setting.change.kind !== 'purge' || !isSignedByCluster(setting, disk.credentials.cluster))
      throw new DaemonError('DAEMON_BAD_REQUEST', 'the purge is not signed by a seeder of this cluster');
    await settings.keep(setting);
    const owned = ownedIn(args);
    const name = [encoded, ...owned].join();
    const purging = running.get(name) ?? purger.purge(setting.change.target, { owned, signal: lifecycle.signal });
    running.set(name, purging);
    const settled = Promise.allSettled([purging]);
    try {
      await within(clock, RESPOND_WITHIN_MS, signal, (options) => unlessAborted(settled, options));
    } catch (error) {
      if (isTimeout(error)) return { state: 'deleting' } as const;
      throw error;
    }
    running.delete(name);
    const { leftBytes, borrowers } = await purging;
    checkCache(parts);
    const baseFiles = await listBaseFiles(parts, owned);
    return { state: 'deleted', leftBytes, borrowers: borrowers.slice(0, MAX_BORROWERS), baseFiles } as const;
  });
  return { routes: [report, confirm], start: catchUp, close };
}

function ownedIn(args: { readonly owned?: unknown }): ReadonlySet<string> {
  return new Set(args.owned === undefined ? [] : textsOf(args, 'owned'));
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
