/** Finds out what a mass unshelve would read from the store now. */
import { addPackSets, chunkNeeds, intersect, isEmpty, plainBytesOf, possibleViewRef } from '@quarry/content';
import type { ChunkSet, ImageCatalog, ImageRef, ManifestId, PackDescriptor, PackId } from '@quarry/content';
import type { PackStore, PeerId } from '@quarry/content';
import type { Trust } from '@quarry/download';
import { isTimeout, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { findUncopied } from '../cluster/find-uncopied.ts';
import type { ChunksByPack, Holdings } from '../cluster/find-uncopied.ts';
import { findSigned } from './snapshots.ts';

export interface Readiness {
  /** Number of shelved snapshots, and of those whose chunks are all on connected compute hosts. */
  readonly snapshots: number;
  readonly readySnapshots: number;
  /** Uncompressed bytes that would leave the store if all were unshelved now. Chunks that they share count once. */
  readonly storeBytes: number;
  /** Sentences for operators: why these numbers may be wrong. Undefined: they are exact. */
  readonly caveat: string | undefined;
}

/** What a host reads in an unshelve: the file in Glance, or its guest view if the host prepares disks. */
export type SnapshotForm = 'file' | 'view';

export interface ReadinessDeps {
  readonly store: Pick<PackStore, 'findPack'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest'>;
  readonly trust: Trust;
  readonly holdings: Holdings;
  /** The connected compute hosts. */
  readonly nodes: () => readonly PeerId[];
  /** The forms that these hosts read. It asks each of them. */
  readonly requestForms: (options: Abortable) => Promise<ReadonlySet<SnapshotForm>>;
  readonly isMakingView: (image: ImageRef) => boolean;
  /** Unix time at which this seeder has last listed its origin. Undefined: never, or that list has failed. */
  readonly listedAtMs: () => number | undefined;
  /** The shelved snapshots that this seeder knows, signed or not. */
  readonly snapshots: () => readonly { readonly ref: ImageRef; readonly imageBytes: number }[];
  readonly clock: Clock;
  readonly logger: Logger;
}

interface KnownSnapshot {
  readonly imageBytes: number;
  /** Each is undefined if this seeder lacks its signed manifest. Without a view, all hosts read the file. */
  readonly file: ChunksByPack | undefined;
  readonly view: ChunksByPack | undefined;
  readonly isMakingView: boolean;
}

/** Maximum time for which a caller waits for a new count. It gets the last one then. */
const WAIT_MS = 2000;
const COUNT_TIMEOUT_MS = 600_000;
/** A count stays valid for this many times its duration, so that counting takes little of the seeder's time. */
const REST_FACTOR = 20;
/** Between two lists, a seeder does not learn of the snapshots that hosts offer to another seeder. */
const MAX_LIST_AGE_MS = 300_000;

/** Returns the function that counts. It resolves to undefined until the first count has succeeded, and never rejects. */
export function createReadiness(deps: ReadinessDeps, closing: Abortable): () => Promise<Readiness | undefined> {
  const { clock, logger } = deps;
  let needsByManifest = new Map<ManifestId, ChunksByPack>();
  let last: Readiness | undefined;
  let validUntilMs = -Infinity;
  let counting: Promise<void> | undefined;

  const count = async (options: Abortable): Promise<void> => {
    const listedAtMs = deps.listedAtMs();
    const isListed = listedAtMs !== undefined && clock.wallMs() - listedAtMs <= MAX_LIST_AGE_MS;
    const snapshots = deps.snapshots();
    const used = new Map<ManifestId, ChunksByPack>();
    const findNeeds = async (ref: ImageRef): Promise<ChunksByPack | undefined> => {
      const [record] = await findSigned(deps, ref);
      const needs = record && (needsByManifest.get(record.manifest) ?? (await readNeeds(deps, record.manifest)));
      if (record && needs) used.set(record.manifest, needs);
      return needs;
    };
    const known: KnownSnapshot[] = [];
    for (const { ref, imageBytes } of snapshots) {
      options.signal.throwIfAborted();
      const viewRef = possibleViewRef(ref);
      const isMakingView = deps.isMakingView(ref);
      known.push({ imageBytes, isMakingView, file: await findNeeds(ref), view: viewRef && (await findNeeds(viewRef)) });
    }
    needsByManifest = used;
    const beganMs = clock.now();
    const forms = known.some(dependsOnForm) ? await deps.requestForms(options) : new Set<SnapshotForm>();
    const needs = known.map((snapshot) => needsIn(forms, snapshot));
    const unread = known.filter((_, index) => !needs[index]);
    const read = needs.filter((chunks) => chunks !== undefined);
    const { readySnapshots, storeBytes } = await countReady(deps, read, options);
    last = {
      snapshots: snapshots.length,
      readySnapshots,
      storeBytes: unread.reduce((sum, { imageBytes }) => sum + imageBytes, storeBytes),
      caveat: caveatOf(isListed, unread.length),
    };
    validUntilMs = clock.now() + REST_FACTOR * Math.min(WAIT_MS, clock.now() - beganMs);
  };

  return async () => {
    if (clock.now() < validUntilMs) return last;
    counting ??= within(clock, COUNT_TIMEOUT_MS, closing.signal, count)
      .catch((error: unknown) => {
        last = undefined;
        logger.debug('cannot count the shelved snapshots that are ready', { error });
      })
      .finally(() => (counting = undefined));
    const counted = counting;
    await within(clock, WAIT_MS, undefined, (options) => unlessAborted(counted, options)).catch((error: unknown) => {
      if (!isTimeout(error)) throw error;
    });
    return last;
  };
}

/** The view of an uncompressed snapshot has the packs of its file. That of a compressed one has other packs. */
function dependsOnForm({ file, view, isMakingView }: KnownSnapshot): boolean {
  if (!file) return false;
  return view ? view.keys().some((pack) => !file.has(pack)) : isMakingView;
}

/** The chunks that an unshelve on any of the hosts reads. Undefined: this seeder does not know them yet. */
function needsIn(forms: ReadonlySet<SnapshotForm>, snapshot: KnownSnapshot): ChunksByPack | undefined {
  const { file, view } = snapshot;
  if (!file || !forms.has('view') || !dependsOnForm(snapshot)) return file;
  if (!view || !forms.has('file')) return view;
  const both = new Map<PackId, ChunkSet>();
  addPackSets(both, file);
  addPackSets(both, view);
  return both;
}

function caveatOf(isListed: boolean, unreadSnapshots: number): string | undefined {
  const sentences: string[] = [];
  if (unreadSnapshots > 0)
    sentences.push(`This seeder has not read ${unreadSnapshots} of them, and counts these with their whole size`);
  if (!isListed) sentences.push('Glance may have more snapshots: this seeder has no recent list (watch.everyMs)');
  return sentences.length > 0 ? sentences.join('. ') : undefined;
}

async function countReady(deps: ReadinessDeps, snapshots: readonly ChunksByPack[], options: Abortable) {
  const chunks = new Map<PackId, ChunkSet>();
  for (const needs of snapshots) addPackSets(chunks, needs);
  const uncopied = await findUncopied(deps.holdings, { chunks, hosts: deps.nodes() }, options);
  const isCopied = ([pack, needed]: readonly [PackId, ChunkSet]): boolean => {
    const missing = uncopied.get(pack);
    return !missing || isEmpty(intersect(needed, missing));
  };
  let storeBytes = 0;
  for (const [pack, missing] of uncopied) {
    const descriptor = await deps.store.findPack(pack, options);
    if (descriptor) storeBytes += plainBytesOf(descriptor, missing);
  }
  return { readySnapshots: snapshots.filter((needs) => needs.entries().every(isCopied)).length, storeBytes };
}

/** The chunks of a manifest. Undefined if this host lacks the manifest or one of its descriptors. */
export async function readNeeds(
  { store, catalog }: Pick<ReadinessDeps, 'store' | 'catalog'>,
  id: ManifestId,
): Promise<ChunksByPack | undefined> {
  const manifest = await catalog.findManifest(id);
  if (!manifest) return undefined;
  const descriptors = new Map<PackId, PackDescriptor>();
  for (const pack of manifest.packs) {
    const descriptor = await store.findPack(pack);
    if (!descriptor) return undefined;
    descriptors.set(pack, descriptor);
  }
  return chunkNeeds(manifest, (pack) => descriptors.get(pack) as PackDescriptor);
}
