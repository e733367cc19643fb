import { rm } from 'node:fs/promises';
import { basename, resolve } from 'node:path';
import type { BytesBySource, ImageRef, Manifest, PackStore } from '@quarry/content';
import { findGuestView } from '@quarry/download';
import type { FoundManifest, ManifestDeps } from '@quarry/download';
import type { LazyFiles } from '@quarry/files';
import type { GlanceImage, PreparedDisks } from '@quarry/gateway';
import { isAllPresent } from '@quarry/image';
import { messageOf, setRecent, within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { FetchLog } from '../../fetch-records/fetch-recorder.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import type { Replicas } from '../../images/replicas.ts';
import { findLocalManifest } from '../../images/list-images.ts';
import { isPinned } from '../../images/store-budget.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import { downloadOf, findBaseObstacle } from './decide.ts';
import type { metrics } from './index.ts';
import { ownDirectoryIn } from './placer/instance-files.ts';
import type { BasePlacer, PlaceOptions } from './placer/placer.ts';
import { createRecentFailures } from './recent-failures.ts';
import { levelOf, PLAN_MS, runPreparation, searchInTime } from './run-preparation.ts';
import type { RunOptions } from './run-preparation.ts';
import type { downloadBaseFile } from './whole-base-file.ts';

export interface BasePreparerDeps extends ManifestDeps {
  readonly store: Pick<PackStore, 'present' | 'pins'>;
  readonly peerReplicas: Pick<Replicas, 'state'>;
  readonly placer: Pick<BasePlacer, 'lookAtBase' | 'placeBase'>;
  readonly downloadBaseFile: (
    view: FoundManifest,
    options: Parameters<typeof downloadBaseFile>[2],
  ) => ReturnType<typeof downloadBaseFile>;
  readonly lazyFiles: Pick<LazyFiles, 'open' | 'release'>;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'count' | 'observe'>;
  readonly fetchLog: FetchLog;
  readonly labels: Pick<ImageLabels, 'note'>;
  readonly noteRequested: (image: ImageRef) => void;
  /** See `planMsFor`. */
  readonly planMs?: number;
}

export interface BaseSettings {
  readonly isLazy: boolean;
  readonly readTimeoutMs: number;
  /** Nova's `_base`, as an absolute path. */
  readonly baseDirectory: string;
}

interface BasePlan {
  readonly image: GlanceImage;
  readonly request: string;
  readonly view: FoundManifest;
  /** Why the file is whole although the settings ask for a lazy one. */
  readonly lazyObstacle: string | undefined;
}

/** Maximum number of images of which a client or a log line is remembered. */
const MAX_IMAGES = 1024;
/** The same reason is logged for an image once in this time. */
const LOG_AGAIN_MS = 60_000;

/**
 * Writes base files while Nova waits for the download of their images. If that is not possible, Nova gets the image,
 * and the log has the reason.
 */
export function createBasePreparer(deps: BasePreparerDeps, settings: BaseSettings): PreparedDisks {
  const { placer, metrics, clock, logger, planMs = PLAN_MS } = deps;
  const failures = createRecentFailures(clock);
  /** Nova asks as soon as it has the lock. So the first client counts as Nova, until it is done or stays away. */
  const clients = new Map<ImageRef, { readonly request: string; readonly endMs: number }>();
  const logged = new Map<string, number>();

  function explain({ ref: image }: GlanceImage, error: unknown): undefined {
    const message = `no base file from Quarry, so a download of this image is an ordinary one: ${messageOf(error)}`;
    if (clock.now() < (logged.get(image + message) ?? -Infinity)) return;
    setRecent(logged, image + message, clock.now() + LOG_AGAIN_MS, MAX_IMAGES);
    logger[levelOf(error)](message, { image });
  }

  function decline(image: GlanceImage, error: unknown): undefined {
    metrics.count('quarry_base_files_total', 1, { result: 'downloaded' });
    clients.delete(image.ref);
    return explain(image, error);
  }

  async function run(plan: BasePlan, options: RunOptions): Promise<boolean> {
    const { ref: image } = plan.image;
    const client = clients.get(image);
    if (client?.request !== plan.request || client.endMs === Infinity) return false;
    clients.set(image, { ...client, endMs: Infinity });
    let kind = 'whole';
    return await runPreparation(clock, options, {
      async place(placing) {
        const { isLazy, bytesBySource } = await placeBase(deps, settings, plan, { ...options, ...placing });
        if (isLazy) kind = 'lazy';
        return bytesBySource;
      },
      onPlaced({ durationMs, bytesBySource }) {
        deps.labels.note(image, plan.image);
        deps.noteRequested(image); // otherwise the view of a private image could expire at once
        const fetchedBytes = bytesBySource.peer + bytesBySource.seeder;
        logger.info('placed a base file', { audit: true, image, kind, fetchedBytes, durationMs });
        deps.fetchLog.fetchEnded({ image, via: 'base', durationMs, isOk: true, bytesBySource });
        metrics.count('quarry_base_files_total', 1, { result: kind });
        metrics.observe('quarry_base_file_seconds', durationMs / 1000, { result: kind });
      },
      onFailed(error, isCut) {
        if (isCut) failures.add(image);
        decline(plan.image, error);
      },
    }).finally(() => clients.delete(image));
  }

  async function plan(image: GlanceImage, request: string, abortOptions: Abortable): ReturnType<PreparedDisks['plan']> {
    const { ref, diskFormat } = image;
    const outlook = await placer.lookAtBase(
      { image: ref, request, diskFormat, instance: downloadOf(image).instance },
      abortOptions,
    );
    if (outlook.stage === 'placed') return 'placed';
    if (outlook.stage === 'cached') return undefined;
    if (outlook.stage === 'unlocked') throw new Error(outlook.obstacle ?? 'Nova does not fetch it for an instance');
    const client = clients.get(ref);
    if (client && clock.now() < client.endMs && (client.request !== request || client.endMs === Infinity))
      throw new Error('Nova fetches it with another request');
    if (outlook.isDownloading) throw new Error(outlook.obstacle);
    setRecent(clients, ref, { request, endMs: clock.now() + planMs }, MAX_IMAGES);
    try {
      if (resolve(outlook.baseDirectory) !== settings.baseDirectory)
        throw new Error(`Nova keeps base files in ${outlook.baseDirectory}, not in ${settings.baseDirectory}`);
      const obstacle = outlook.obstacle ?? findBaseObstacle(image);
      if (obstacle !== undefined) throw new Error(obstacle);
      if (failures.has(ref)) throw new Error('an earlier attempt has failed');
      const view = await searchInTime(deps, () => findGuestView(deps, image, { searchMs: 0, ...abortOptions }));
      if (!view) throw new Error('no trusted seeder has made its guest view');
      if (await isBroughtWithoutView(deps, ref, view.manifest))
        throw new Error('the image is prefetched or pinned here, and its guest view is not');
      return { image, run: (options) => run({ image, request, view, lazyObstacle: outlook.lazyObstacle }, options) };
    } catch (error) {
      return decline(image, error);
    }
  }

  return {
    async plan(image, { caller, signal }) {
      const request = caller.headers['x-openstack-request-id'];
      if (request === undefined) return undefined;
      const planning = within(clock, planMs, signal, (abortOptions) => plan(image, request, abortOptions));
      const planned = await planning.catch((error: unknown) => explain(image, error));
      signal.throwIfAborted();
      return planned;
    },
  };
}

/** An operator brings an image to a host so that its first boot needs no network. */
async function isBroughtWithoutView(deps: BasePreparerDeps, ref: ImageRef, view: Manifest): Promise<boolean> {
  const { store, catalog, peerReplicas } = deps;
  const isHere = (manifest: Manifest): boolean => isAllPresent(store, manifest, { from: 0, to: manifest.imageBytes });
  const manifest = await findLocalManifest(catalog, ref);
  if (!manifest || !isHere(manifest) || isHere(view)) return false;
  return peerReplicas.state(manifest.id) !== undefined || isPinned(await store.pins(), ref);
}

/** Places a lazy file if that is wanted and possible, else a whole one. */
async function placeBase(
  { placer, downloadBaseFile, lazyFiles, logger }: BasePreparerDeps,
  { isLazy, readTimeoutMs: timeoutMs, baseDirectory }: BaseSettings,
  { image: { ref: image }, request, view, lazyObstacle }: BasePlan,
  { signal, onBuilt, excludeOthers }: Abortable & PlaceOptions & Pick<RunOptions, 'excludeOthers'>,
): Promise<{ readonly isLazy: boolean; readonly bytesBySource: BytesBySource }> {
  const directory = ownDirectoryIn(baseDirectory);
  const placement = { image, request, rawBytes: view.manifest.imageBytes };
  /** Whether Nova may get the file, whatever the placer answers. */
  let mayBePlaced = false;
  const place = async (file: { readonly name: string; readonly isLazy: boolean }): Promise<void> => {
    using _alone = excludeOthers();
    const onceBuilt = (): void => {
      mayBePlaced = true;
      onBuilt?.();
    };
    await placer.placeBase({ ...placement, ...file }, { signal, onBuilt: onceBuilt });
  };
  if (isLazy) {
    const owner = { directory, label: image };
    let name: string | undefined;
    try {
      if (lazyObstacle !== undefined) throw new Error(lazyObstacle);
      ({ name } = await lazyFiles.open(view, { ...owner, timeoutMs, signal }));
      await place({ name, isLazy: true });
      return { isLazy: true, bytesBySource: { local: 0, peer: 0, seeder: 0, origin: 0 } };
    } catch (error) {
      if (mayBePlaced) throw error; // the lazy file ends by itself if no link to it appears
      if (name !== undefined) await lazyFiles.release(name, owner);
      signal.throwIfAborted();
      logger.info('the base file is whole instead of lazy', { image, why: messageOf(error) });
    }
  }
  const { path, bytesBySource } = await downloadBaseFile(view, { directory, signal });
  try {
    await place({ name: basename(path), isLazy: false });
  } finally {
    await rm(path, { force: true });
  }
  return { isLazy: false, bytesBySource };
}
