import { isEmpty, minus } from '@quarry/content';
import type {
  BytesBySource,
  FetchProgress,
  Manifest,
  Origin,
  OriginImage,
  PackDescriptor,
  PackId,
  PackStore,
  PackWant,
  PieceSource,
  SourceKind,
  Swarm,
} from '@quarry/content';
import { errorCode, formatBytes, messageOf, type Logger, type Waiting } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';
import { packsIn, rangeNeeds } from '../image-layout.ts';
import { rangeOf, type ImageRange } from '../image-steps.ts';
import { copyLocal } from './copy-local.ts';
import { getDescriptors, noteParts } from './descriptors.ts';
import { fillFromStream } from './fill-from-stream.ts';
import type { FindImageDeps, FoundManifest } from './find-image.ts';
import { originPieceSource } from './origin-piece-source.ts';
import { bytesOf, planFetch, withWants, type FetchPlan } from './plan-fetch.ts';

export interface ChunkFetchDeps {
  readonly store: PackStore;
  readonly swarm: Swarm;
  readonly origin?: Origin | undefined;
  readonly logger: Logger;
}

export interface FetchParts {
  readonly manifest: Manifest;
  readonly plan: FetchPlan;
  readonly descriptorOf: (pack: PackId) => PackDescriptor;
  readonly described: OriginImage | undefined;
}

/**
 * `wantedBytes` = `presentBytes` + the sum of `bytesBySource`: plain bytes of chunks, each counted once, zeros never.
 */
export interface ChunkFetchReport {
  readonly wantedBytes: number;
  /** Bytes that were in the store before the fetch. */
  readonly presentBytes: number;
  /** `local`: copied from other packs of this host. */
  readonly bytesBySource: BytesBySource;
  /** The part that crossed a link, in bytes on the link (compressed, if the pieces were). */
  readonly wireBytesBySource: BytesBySource;
  /** Bytes that arrived and were here already. */
  readonly duplicateBytes: number;
  readonly badChunks: number;
}

export interface ChunkFetchProgress {
  readonly wantedBytes: number;
  /** The part of `wantedBytes` that is in the store now. */
  readonly presentBytes: number;
  /** Bytes received so far. */
  readonly bytesBySource: BytesBySource;
}

/**
 * Gets the descriptors that a range needs, checks them against the manifest, and plans the fetch. Afterwards this host
 * knows the image, also after a restart. `selection`: see StreamOptions.
 */
export async function prepareFetch(
  deps: ChunkFetchDeps & Pick<FindImageDeps, 'catalog' | 'clock' | 'random'>,
  found: Pick<FoundManifest, 'record' | 'manifest'>,
  options: Waiting & {
    readonly patienceMs: number;
    readonly range?: ImageRange;
    readonly selection?: Manifest | undefined;
  },
): Promise<Omit<FetchParts, 'described'>> {
  const { signal, selection: manifest = found.manifest, range = rangeOf(manifest.imageBytes) } = options;
  const needed = { ...manifest, packs: packsIn(manifest, range) };
  const descriptors = await getDescriptors(deps, needed, options);
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  const plan = await planFetch(deps, await rangeNeeds(manifest, descriptorOf, range), descriptorOf, { signal });
  await noteParts(deps, found, descriptors, { signal });
  return { manifest, plan, descriptorOf };
}

/**
 * Gets the needed chunks into the store: first by copies on this host, then from peers and the origin, and if nothing
 * else is left by reading the whole image from the origin.
 */
export async function fetchChunks(
  deps: ChunkFetchDeps,
  parts: FetchParts,
  options: {
    readonly signal?: AbortSignal | undefined;
    readonly onProgress?: ((progress: ChunkFetchProgress) => void) | undefined;
    /** `onBytes`, `onSpread` and `label` are passed to `Swarm.fetch`. */
    readonly onBytes?: ((bytes: number) => void) | undefined;
    readonly onSpread?: (() => void) | undefined;
    readonly label?: string | undefined;
  },
): Promise<ChunkFetchReport> {
  const { signal } = options;
  const { descriptorOf, plan } = parts;
  const bytesBySource: Record<SourceKind, number> = { local: 0, peer: 0, seeder: 0, origin: 0 };
  let wireBytesBySource: BytesBySource = { local: 0, peer: 0, seeder: 0, origin: 0 };
  let badChunks = 0;
  let duplicateBytes = 0;
  const reportProgress = (fetched: BytesBySource = bytesBySource): void => {
    const { local, peer, seeder, origin } = fetched;
    options.onProgress?.({
      wantedBytes: plan.wantedBytes,
      presentBytes: plan.presentBytes + local + peer + seeder + origin,
      bytesBySource: { local, peer, seeder, origin },
    });
  };
  reportProgress();
  const onCopied = (bytes: number): void => {
    bytesBySource.local += bytes;
    reportProgress();
  };
  const wants = await copyAll(deps, plan, descriptorOf, { signal, onCopied });
  if (wants.length > 0) {
    let arrived: BytesBySource = bytesBySource;
    const onProgress = (progress: FetchProgress): void => {
      arrived = added(bytesBySource, progress.bytesBySource);
      ({ wireBytesBySource } = progress);
      reportProgress(arrived);
    };
    try {
      const report = await deps.swarm.fetch(wants, {
        signal,
        onProgress,
        onBytes: options.onBytes,
        onSpread: options.onSpread,
        lastResort: lastResortOf(deps, parts),
        label: options.label,
      });
      arrived = added(bytesBySource, report.bytesBySource);
      ({ badChunks, duplicateBytes, wireBytesBySource } = report);
    } catch (error) {
      if (errorCode(error) !== 'SWARM_NO_SOURCE') throw error;
      const left = stillWanted(deps.store, wants);
      const filled = await fillFromOrigin(deps, parts, left, error, signal);
      const fromOrigin = { local: 0, peer: 0, seeder: 0, origin: filled };
      arrived = added(arrived, fromOrigin);
      wireBytesBySource = added(wireBytesBySource, fromOrigin);
    }
    Object.assign(bytesBySource, arrived);
    reportProgress();
  }
  const { wantedBytes, presentBytes } = plan;
  return { wantedBytes, presentBytes, bytesBySource, wireBytesBySource, badChunks, duplicateBytes };
}

/** Copies chunks from other local packs. Returns the chunks that must still be fetched. */
async function copyAll(
  deps: ChunkFetchDeps,
  plan: FetchPlan,
  descriptorOf: (pack: PackId) => PackDescriptor,
  options: { readonly signal: AbortSignal | undefined; readonly onCopied: (bytes: number) => void },
): Promise<readonly PackWant[]> {
  const sources = new Set(plan.copies.flatMap(({ copies }) => copies.map(({ from }) => from.pack)));
  const lease = deps.store.lease(sources);
  try {
    let { wants } = plan;
    for (const copies of plan.copies) {
      const descriptor = descriptorOf(copies.pack);
      const failedChunks = await copyLocal(deps, descriptor, copies, options);
      wants = withWants(wants, copies.pack, descriptor.chunkCount, failedChunks);
    }
    return wants;
  } finally {
    lease.release();
  }
}

export function lastResortOf(
  { origin }: ChunkFetchDeps,
  { described, manifest, descriptorOf }: FetchParts,
): PieceSource | undefined {
  return origin && described ? originPieceSource(origin, described, manifest, descriptorOf) : undefined;
}

async function fillFromOrigin(
  { store, origin, logger }: ChunkFetchDeps,
  { described, manifest, descriptorOf }: FetchParts,
  wants: readonly PackWant[],
  cause: unknown,
  signal: AbortSignal | undefined,
): Promise<number> {
  if (wants.length === 0) return 0; // the last chunks have come by another way
  if (!origin || !described || origin.canRange(described)) {
    const bytes = wants.reduce((sum, { pack, chunks }) => sum + bytesOf(descriptorOf(pack), chunks), 0);
    const message = `no peer or origin has the missing ${formatBytes(bytes)} of the image: ${messageOf(cause)}`;
    const packs = wants.map(({ pack }) => pack);
    throw new ImageError('IMAGE_CHUNKS_ABSENT', message, {
      details: { manifest: manifest.id, packs, bytes },
      cause,
      canRetry: true,
    });
  }
  logger.warn('the origin does not support range requests, so the whole image is read again', {
    image: described.ref,
    origin: origin.kind,
  });
  return fillFromStream({ store }, manifest, descriptorOf, wants, origin.open(described, { signal }), { signal });
}

export function stillWanted(store: PackStore, wants: readonly PackWant[]): PackWant[] {
  return wants
    .map(({ pack, chunks }) => {
      const present = store.present(pack);
      return { pack, chunks: present ? minus(chunks, present) : chunks };
    })
    .filter(({ chunks }) => !isEmpty(chunks));
}

function added(a: BytesBySource, b: BytesBySource): BytesBySource {
  return { local: a.local + b.local, peer: a.peer + b.peer, seeder: a.seeder + b.seeder, origin: a.origin + b.origin };
}
