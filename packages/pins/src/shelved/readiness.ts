/** Computes how much a mass unshelve would read from the Glance store right now. */
import { possibleRawImageRef, projectOfScope, publicScope } from '@quarry/content';
import type { ImageRef, PackId, UsedChunks } from '@quarry/content';
import { counted, formatBytes, isTimeout, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { sumOf, unionOf } from '../host/decide-space.ts';
import { findGaps, type Gap, type GapDeps } from './find-gaps.ts';
import type { SnapshotForecast, BackgroundReads, Unready } from './forecast.ts';
import { isOnHosts } from './is-on-hosts.ts';
import { ageOf, findSigned, readNeeds, type GlanceSnapshot, type ImageNeeds, type SnapshotCache } from './snapshots.ts';

export interface ListedForecast extends SnapshotForecast {
  /** The snapshot's `instance_uuid` property and its owner, if it has them. */
  readonly instance?: string | undefined;
  readonly project?: string | undefined;
}

export interface Readiness {
  /** The total number of shelved snapshots, and how many of them have all their chunks on connected compute hosts. */
  readonly snapshots: number;
  readonly readySnapshots: number;
  /** Bytes that would be read from the Glance store if all snapshots were unshelved now. */
  readonly storeBytes: number;
  /** Tells operators, in full sentences, why these results may be inaccurate. Undefined if they are exact. */
  readonly caveat: string | undefined;
  readonly forecasts: readonly ListedForecast[];
  readonly backgroundReads: BackgroundReads;
}

/** What a host reads during an unshelve: the Glance file, or its raw image if the host prepares disks. */
export type SnapshotForm = 'file' | 'rawImage';

export interface ReadinessDeps extends SnapshotCache, GapDeps {
  /** The snapshot forms that the connected compute hosts read. */
  readonly listForms: () => ReadonlySet<SnapshotForm>;
  readonly isMakingRawImage: (image: ImageRef) => boolean;
  /**
   * Unix time at which this seeder last listed the origin's images. Undefined if it never has, or if that attempt
   * failed.
   */
  readonly listedAtMs: () => number | undefined;
  /** All shelved snapshots known to this seeder, whether or not they are signed. */
  readonly snapshots: () => readonly GlanceSnapshot[];
  /** See `ShelvedReplicas.explain`. */
  readonly explain: (image: ImageRef) => Unready;
  readonly backgroundReads: () => BackgroundReads;
  readonly recentMs: number;
  /** Returns undefined if Glance does not list the image. */
  readonly describe: (image: ImageRef) => GlanceSnapshot | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface KnownSnapshot {
  readonly snapshot: GlanceSnapshot;
  /**
   * `file` and `rawImage` are each undefined if this seeder does not have the signed manifest. Without a raw image, all
   * hosts read the file.
   */
  readonly file: ImageNeeds | undefined;
  readonly rawImage: ImageNeeds | undefined;
  readonly isMakingRawImage: boolean;
}

/** How long a caller waits for readiness to be recomputed before it receives the previous result. */
const WAIT_MS = 2000;
const COUNT_TIMEOUT_MS = 600_000;
/** The result is cached for this multiple of its computation time, to limit the load on the seeder. */
const VALIDITY_FACTOR = 20;
/**
 * Maximum age of an image list that is still considered current. Between polls of Glance, a seeder does not see
 * snapshots that hosts offer to another seeder.
 */
const MAX_LIST_AGE_MS = 300_000;
/**
 * Snapshots are processed in batches of about this many packs, because loading all their chunk sets at once would
 * exhaust memory.
 */
const GROUP_PACKS = 4096;

/**
 * Returns a function that computes readiness. The function never rejects. It resolves to undefined if the first
 * computation is still running or the last one failed.
 */
export function createReadiness(deps: ReadinessDeps, closing: Abortable): () => Promise<Readiness | undefined> {
  const { clock, logger } = deps;
  let last: Readiness | undefined;
  let validUntilMs = -Infinity;
  let counting: Promise<void> | undefined;

  const count = async (options: Abortable): Promise<void> => {
    const listedAtMs = deps.listedAtMs();
    const isListed = listedAtMs !== undefined && clock.wallMs() - listedAtMs <= MAX_LIST_AGE_MS;
    const snapshots = deps.snapshots();
    const forecasts: ListedForecast[] = [];
    const replicatedBases = new Set<ImageRef | undefined>();
    const forms = deps.listForms();
    let storeBytes = 0;
    let workMs = 0;
    let beganMs = clock.now();
    for await (const group of readGroups(deps, snapshots, options)) {
      const read = group.map((known) => ({
        ...known,
        needs: needsIn(forms, known),
        ownPacks: ownPacksIn(known),
      }));
      for (const { snapshot, file } of group)
        if (deps.hasCompleteReplica(snapshot.ref)) replicatedBases.add(file?.privateBase);
      for (const gap of await findGaps(deps, read, options)) {
        forecasts.push(forecastOf(deps, gap));
        storeBytes += gap.storeBytes;
      }
      workMs += Math.min(WAIT_MS, clock.now() - beganMs); // anything longer was a wait for an unresponsive host
      beganMs = clock.now();
    }
    const readySnapshots = forecasts.filter(({ unready }) => !unready).length;
    const uncovered = snapshots.filter(({ baseImage }) => !replicatedBases.has(baseImage));
    const caveat = caveatOf(isListed, await findAbsentBases(deps, uncovered, options));
    last = {
      snapshots: snapshots.length,
      readySnapshots,
      storeBytes,
      caveat,
      forecasts,
      backgroundReads: deps.backgroundReads(),
    };
    validUntilMs = clock.now() + VALIDITY_FACTOR * workMs;
  };

  return async () => {
    if (clock.now() < validUntilMs) return last;
    counting ??= within(clock, COUNT_TIMEOUT_MS, closing.signal, count)
      .catch((error: unknown) => {
        last = undefined;
        logger.debug('cannot compute the readiness of shelved snapshots', { error });
      })
      .finally(() => (counting = undefined));
    const running = counting;
    await within(clock, WAIT_MS, undefined, (options) => unlessAborted(running, options)).catch((error: unknown) => {
      if (!isTimeout(error)) throw error;
    });
    return last;
  };
}

/**
 * Whether readiness depends on the form that hosts read. The raw image of an uncompressed snapshot uses the same packs
 * as its file, whereas that of a compressed snapshot uses different packs.
 */
function dependsOnForm({ file, rawImage, isMakingRawImage }: KnownSnapshot): boolean {
  if (!file) return false;
  return rawImage ? rawImage.chunks.keys().some((pack) => !file.chunks.has(pack)) : isMakingRawImage;
}

function ownPacksIn({ file, rawImage }: KnownSnapshot): ReadonlySet<PackId> {
  return new Set([...(file?.ownPacks ?? []), ...(rawImage?.ownPacks ?? [])]);
}

/**
 * Returns the chunks needed to unshelve the snapshot on any host, or undefined if this seeder does not know them yet.
 */
function needsIn(forms: ReadonlySet<SnapshotForm>, snapshot: KnownSnapshot): UsedChunks | undefined {
  const { file, rawImage } = snapshot;
  if (!file || !forms.has('rawImage') || !dependsOnForm(snapshot)) return file;
  if (!rawImage || !forms.has('file')) return rawImage;
  return unionOf([{ needs: file }, { needs: rawImage }]);
}

/**
 * Finds the private base images that no host has cached. Even if a snapshot borrows nothing from its base image, Nova
 * needs that image as the disk's backing file.
 */
async function findAbsentBases(deps: ReadinessDeps, snapshots: readonly GlanceSnapshot[], options: Abortable) {
  const absent: GlanceSnapshot[] = [];
  const recent = snapshots.filter((snapshot) => ageOf(snapshot, deps.clock.wallMs(), deps.recentMs).isRecent);
  for (const ref of new Set(recent.flatMap(({ baseImage }) => baseImage ?? []))) {
    const base = deps.describe(ref);
    if (!base || base.dedupScope === publicScope) continue;
    const forms = [ref, possibleRawImageRef(ref) ?? []].flat();
    // Ignore any record from when the image was still public.
    const isSigned = (await findSigned(deps, ref)).some(({ dedupScope }) => dedupScope !== publicScope);
    const onHosts = isSigned ? await Promise.all(forms.map((form) => isOnHosts(deps, form, options))) : [];
    if (!onHosts.includes(true)) absent.push(base);
  }
  return absent;
}

function caveatOf(isListed: boolean, bases: readonly GlanceSnapshot[]): string | undefined {
  const sentences: string[] = [];
  const baseBytes = sumOf(bases.map(({ imageBytes }) => imageBytes));
  if (bases[0])
    sentences.push(
      `Missing from all caches: ${counted(bases.length, 'private base image')} (${formatBytes(baseBytes)}). A host without the base file will read it from the Glance store unless you run "quarry prefetch ${bases[0].ref} --replicas 2"`,
    );
  if (!isListed)
    sentences.push('Glance may have more snapshots, because this seeder has no recent image list (see watch.everyMs)');
  return sentences.length > 0 ? sentences.join('. ') : undefined;
}

function forecastOf(
  { explain, recentMs, clock }: ReadinessDeps,
  { snapshot, isReady, storeBytes }: Gap,
): ListedForecast {
  const { ref: image, name, instance, dedupScope } = snapshot;
  const age = ageOf(snapshot, clock.wallMs(), recentMs);
  const ofOld: Unready = { reason: snapshot.purge && !snapshot.isRequested ? 'purged' : 'old' };
  const unready = age.isRecent ? explain(image) : ofOld;
  return {
    image,
    name,
    instance,
    project: projectOfScope(dedupScope),
    ...age,
    storeBytes,
    unready: isReady ? undefined : unready,
  };
}

async function* readGroups(
  deps: ReadinessDeps,
  snapshots: ReturnType<ReadinessDeps['snapshots']>,
  { signal }: Abortable,
): AsyncGenerator<readonly KnownSnapshot[]> {
  let group: KnownSnapshot[] = [];
  let packs = 0;
  for (const snapshot of snapshots) {
    const { ref } = snapshot;
    signal.throwIfAborted();
    const rawImageRef = possibleRawImageRef(ref);
    const isMakingRawImage = deps.isMakingRawImage(ref);
    const file = await readNeeds(deps, ref);
    const rawImage = file && rawImageRef && (await readNeeds(deps, rawImageRef));
    group.push({ snapshot, isMakingRawImage, file, rawImage });
    packs += (file?.chunks.size ?? 0) + (rawImage?.chunks.size ?? 0);
    if (packs < GROUP_PACKS) continue;
    yield group;
    group = [];
    packs = 0;
  }
  yield group;
}
