import { lstat } from 'node:fs/promises';
import { fixed64k, type BytesBySource } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { openImageFile, type DownloadDeps, type ImageFile } from '@quarry/download';
import { isAllPresent } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { errorCode, type Abortable } from '@quarry/runtime';
import { MAX_LISTED_BYTES, type BaseDigests } from './base-digests.ts';
import { digestsOf, readClusters } from './clusters.ts';
import { chooseSources } from './decide.ts';
import { FROM_DAEMON, FROM_ORIGINAL, ZEROS, type ChunkSources, type Placer } from './placer/placer.ts';
import type { Plan } from './planner.ts';
import { PLAN_MS } from './run-preparation.ts';

export interface SenderDeps extends DownloadDeps {
  readonly placer: Placer;
  /** See `planMsFor`. */
  readonly planMs?: number;
  readonly baseDigests: BaseDigests;
  /** Where base files are written. Undefined if they are off. */
  readonly baseFile?: { readonly directory: string } | undefined;
}

/** The original image as a source of the snapshot's chunks. Without `path` and `view` it has no digests. */
interface Original {
  /** Not kept, because the digests take 0.5 MiB for each GiB. */
  readonly findDigests: () => Promise<Uint8Array> | Uint8Array;
  /** The placer reads the chunks from this file. */
  readonly path?: string;
  /** The daemon reads the chunks from this guest view. */
  readonly view?: ImageFile;
}

/**
 * Sends the placer all chunks of a snapshot that it cannot read from the original image, and fetches them if necessary.
 * Resolves when the disk is in place.
 * @throws as `ImageFile.read` and `Placer.place`, and the system's error if the original image cannot be read
 */
export async function sendSnapshot(
  deps: SenderDeps,
  plan: Omit<Plan, 'image'>,
  { signal, onBuilt }: Abortable & { readonly onBuilt: () => void },
): Promise<BytesBySource> {
  if (plan.found.manifest.cutter.name !== fixed64k.name) throw new Error('it is compressed');
  const { clock, planMs: stallMs = PLAN_MS } = deps;
  const reading = { clock, stallMs, signal };
  await using files = new AsyncDisposableStack();
  const snapshot = files.use(openImageFile(deps, plan.found));
  try {
    const [snapshotDigests, { findDigests, path, view }] = await Promise.all([
      snapshot.describe(undefined, { signal }).then((descriptorOf) => () => digestsOf(snapshot.manifest, descriptorOf)),
      openOriginal(deps, plan, files, { signal }),
    ]);
    const sources = await findSources(snapshotDigests, findDigests);
    const bytes = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
      yield new Uint8Array(sources.map((source) => (view && source !== ZEROS ? FROM_DAEMON : source)).buffer);
      const sent = sources.map((_, chunk) => chunk).filter((chunk) => sources[chunk] === FROM_DAEMON);
      const own = readClusters(snapshot, sent, reading);
      if (!view) return yield* own;
      const shared = sources.filter((source) => source >= FROM_ORIGINAL).map((source) => source - FROM_ORIGINAL);
      yield* interleave(sources, own, readClusters(view, shared, reading));
    };
    const original = path === undefined ? undefined : plan.placement.original;
    const placement = { ...plan.placement, original };
    await deps.placer.place(placement, bytes(), { signal, onBuilt });
    const peer = snapshot.progress().peer + (view?.progress().peer ?? 0);
    const seeder = snapshot.progress().seeder + (view?.progress().seeder ?? 0);
    return { local: Math.max(0, placement.imageBytes - peer - seeder), peer, seeder, origin: 0 };
  } catch (error) {
    // The file may have changed since its digests were computed.
    if (errorCode(error) === 'PLACER_WRONG_HASH' && plan.originalPath !== undefined)
      await deps.baseDigests.forget(plan.originalPath);
    throw error;
  }
}

async function findSources(
  snapshotDigests: () => Uint8Array,
  findDigests: Original['findDigests'],
): Promise<ChunkSources> {
  const original = await findDigests();
  const digests = snapshotDigests();
  const sources = chooseSources(digests, original);
  freeBytes(digests);
  return sources;
}

/**
 * A file in `_base` is the best source. If it is missing or a lazy link, the chunks come from the guest view: the base
 * file needs them next, so they cross the network only once.
 */
async function openOriginal(
  deps: SenderDeps,
  { found: { manifest }, originalPath: path, view: found }: Omit<Plan, 'image'>,
  files: AsyncDisposableStack,
  options: Abortable,
): Promise<Original> {
  const isListable = found !== undefined && found.manifest.imageBytes <= MAX_LISTED_BYTES;
  /** Undefined if the view cannot be used. The snapshot lists all chunks, too. */
  const openView = async (storeFile: SenderDeps['baseFile']): Promise<Original | undefined> => {
    if (!isListable || files.disposed) return undefined;
    const view = files.use(openImageFile(deps, found, { storeFile }));
    try {
      const descriptorOf = await view.describe(undefined, options);
      return { view, findDigests: () => digestsOf(view.manifest, descriptorOf) };
    } catch (error) {
      deps.logger.debug('cannot use the guest view of the original image', { image: found.record.ref, error });
      return undefined;
    }
  };
  const file = path === undefined ? undefined : await lstat(path);
  if (path !== undefined && file?.isFile()) {
    // Nova may have cached the image in another format.
    const raw = file.size === found?.manifest.imageBytes ? await openView(undefined) : undefined;
    return { path, findDigests: raw?.findDigests ?? (() => deps.baseDigests.find(path, options)) };
  }
  const isHere = isAllPresent(deps.store, manifest, { from: 0, to: manifest.imageBytes });
  return (isHere ? undefined : await openView(deps.baseFile)) ?? { findDigests: () => new Uint8Array() };
}

/** Merges the chunks FROM_DAEMON and the chunks FROM_ORIGINAL into the order of the snapshot. */
async function* interleave(
  sources: ChunkSources,
  ...streams: [own: AsyncGenerator<Uint8Array, void>, shared: AsyncGenerator<Uint8Array, void>]
): AsyncGenerator<Uint8Array, void, undefined> {
  const rests: [Uint8Array, Uint8Array] = [new Uint8Array(), new Uint8Array()];
  try {
    for (const source of sources) {
      if (source === ZEROS) continue;
      const side = source === FROM_DAEMON ? 0 : 1;
      for (let wanted = CLUSTER_BYTES; wanted > 0; ) {
        if (rests[side].length === 0) {
          const next = await streams[side].next();
          if (next.done) break; // the last chunk may be short
          rests[side] = next.value;
        }
        const part = rests[side].subarray(0, wanted);
        rests[side] = rests[side].subarray(part.length);
        wanted -= part.length;
        yield part;
      }
    }
    // A stream counts its fetched bytes when it ends.
    for (const stream of streams) yield* stream;
  } finally {
    await Promise.all(streams.map((stream) => stream.return()));
  }
}
