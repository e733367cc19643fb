import { lstat } from 'node:fs/promises';
import type { BytesBySource } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { openChunkedImage, type DownloadDeps, type FoundManifest } from '@quarry/download';
import { isAllPresent } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { errorCode, type Abortable } from '@quarry/runtime';
import { MAX_LISTED_BYTES, type BaseDigests } from './base-digests.ts';
import { chooseSources } from './decide.ts';
import { FROM_DAEMON, FROM_ORIGINAL, ZEROS, type ChunkSources, type Placer } from './placer/placer.ts';
import type { Plan } from './planner.ts';
import { PLAN_MS } from './run-preparation.ts';

export interface SenderDeps extends DownloadDeps {
  readonly placer: Placer;
  /** See `planMsFor`. */
  readonly planMs?: number;
  readonly baseDigests: BaseDigests;
  /** Has the store write arriving chunks of a view into its base file. Undefined if base files are off. */
  readonly beginBase?: ((view: FoundManifest, options: Abortable) => Promise<void>) | undefined;
}

type ChunkedImage = NonNullable<Awaited<ReturnType<typeof openChunkedImage>>>;

/** The original image as a source of the snapshot's chunks. Without `path` and `view` it has no digests. */
interface Original {
  /** Not kept, because the digests take 0.5 MiB for each GiB. */
  readonly findDigests: () => Promise<Uint8Array> | Uint8Array;
  /** The placer reads the chunks from this file. */
  readonly path?: string;
  /** The daemon reads the chunks from this guest view. */
  readonly view?: ChunkedImage;
}

/**
 * Sends the placer all chunks of a snapshot that it cannot read from the original image, and fetches them if necessary.
 * Resolves when the disk is in place.
 * @throws as `openChunkedImage` and `Placer.place`, and the system's error if the original image cannot be read
 */
export async function sendSnapshot(
  deps: SenderDeps,
  plan: Omit<Plan, 'image'>,
  { signal, onBuilt }: Abortable & { readonly onBuilt: () => void },
): Promise<BytesBySource> {
  const ending = new AbortController();
  // Like an ordinary download, a read may be silent six times as long while other hosts receive the image.
  const { planMs: stallMs = PLAN_MS } = deps;
  const reading = { signal: AbortSignal.any([signal, ending.signal]), stallMs, spreadMs: 6 * stallMs };
  try {
    const [snapshot, { findDigests, path, view }] = await Promise.all([
      openChunkedImage(deps, plan.found, reading),
      openOriginal(deps, plan, reading),
    ]);
    if (!snapshot) throw new Error('it is compressed');
    const sources = await findSources(snapshot, findDigests);
    const bytes = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
      yield new Uint8Array(sources.map((source) => (view && source !== ZEROS ? FROM_DAEMON : source)).buffer);
      const sent = sources.map((_, chunk) => chunk).filter((chunk) => sources[chunk] === FROM_DAEMON);
      const own = snapshot.read(sent, { isReused: true });
      if (!view) return yield* own;
      const shared = sources.filter((source) => source >= FROM_ORIGINAL).map((source) => source - FROM_ORIGINAL);
      yield* interleave(sources, own, view.read(shared, { isReused: true }));
    };
    const original = path === undefined ? undefined : plan.placement.original;
    const placement = { ...plan.placement, original };
    await deps.placer.place(placement, bytes(), { signal, onBuilt });
    const peer = snapshot.fetched.peer + (view?.fetched.peer ?? 0);
    const seeder = snapshot.fetched.seeder + (view?.fetched.seeder ?? 0);
    return { local: Math.max(0, placement.imageBytes - peer - seeder), peer, seeder, origin: 0 };
  } catch (error) {
    // The file may have changed since its digests were computed.
    if (errorCode(error) === 'PLACER_WRONG_HASH' && plan.originalPath !== undefined)
      await deps.baseDigests.forget(plan.originalPath);
    throw error;
  } finally {
    ending.abort(new Error('the placer needs no more chunks'));
  }
}

async function findSources(snapshot: ChunkedImage, findDigests: Original['findDigests']): Promise<ChunkSources> {
  const original = await findDigests();
  const { digests } = snapshot;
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
  options: Abortable,
): Promise<Original> {
  const [file, view] = await Promise.all([
    path === undefined ? undefined : lstat(path),
    found && found.manifest.imageBytes <= MAX_LISTED_BYTES
      ? openChunkedImage(deps, found, options).catch(() => undefined) // the snapshot lists all chunks, too
      : undefined,
  ]);
  if (path !== undefined && file?.isFile()) {
    // Nova may have cached the image in another format.
    const isRaw = view && file.size === found?.manifest.imageBytes;
    return { path, findDigests: () => (isRaw ? view.digests : deps.baseDigests.find(path, options)) };
  }
  if (!found || !view || isAllPresent(deps.store, manifest, { from: 0, to: manifest.imageBytes }))
    return { findDigests: () => new Uint8Array() };
  await deps.beginBase?.(found, options).catch(() => {}); // the base file can also copy the chunks later
  return { view, findDigests: () => view.digests };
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
