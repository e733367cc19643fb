import { asImage } from '@quarry/content';
import type { BytesBySource, ImageCatalog, Manifest, OriginImage, PackDescriptor, PackId } from '@quarry/content';
import type { PieceSource, Swarm } from '@quarry/content';
import { createDescriptorCache, createStepReader, imageSteps, isAllPresent } from '@quarry/image';
import { packsIn, rangeNeeds, storeFailure } from '@quarry/image';
import type { ImageRange, StepReader, StepReaderDeps, VerifiedStep } from '@quarry/image';
import { unlessAborted, type Clock, type Random } from '@quarry/runtime';
import type { KnownImage } from '../direct/direct-read.ts';
import type { LimitedOrigin } from '../direct/limited-origin.ts';
import { missingSteps, verifiedSteps } from '../direct/verified-steps.ts';
import type { DownloadNumbers } from '../options.ts';
import { getDescriptors, noteParts } from '../resolving/descriptors.ts';
import type { FoundManifest } from '../resolving/find-image.ts';
import { addBytes, fetchChunks, NO_BYTES, totalOf, type ChunkCounts } from './fetch-chunks.ts';
import { originPieceSource } from './origin-piece-source.ts';
import { planFetch } from './plan-fetch.ts';

/** An image whose manifest is known: the swarm brings the missing chunks while the store is read. */
export interface SwarmSource extends StepReader, KnownImage {
  readonly found: FoundManifest;
  /** Bytes that the swarm has brought, in any order, or is about to finish. */
  progress(): number;
  /** How often other hosts have received parts of the image. */
  spreads(): number;
  /** How often the fetch was found waiting behind other fetches of this host. */
  waits(): number;
  /** Why the fetch has stopped. It starts again after a pause. */
  failure(): { readonly error: unknown } | undefined;
  /** Bytes that the fetch has brought. */
  fetched(): BytesBySource;
}

export interface SwarmSourceDeps extends Pick<StepReaderDeps, 'store' | 'compute' | 'logger'> {
  readonly catalog: ImageCatalog;
  readonly swarm: Swarm;
  readonly clock: Clock;
  readonly random: Random;
}

/** What the caller of a download wants from the store. */
export interface StoreOptions {
  /** Chunks of the image in another order, as a manifest. They are read instead of the image. Not with an origin. */
  readonly selection?: Manifest | undefined;
  /** The chunks must get into the store, and the caller needs no bytes. */
  readonly into?: 'store' | undefined;
  /** Called when chunks were stored; must not throw. */
  readonly onCounts?: ((counts: Readonly<ChunkCounts>) => void) | undefined;
}

interface SourceOptions extends StoreOptions {
  readonly image: OriginImage;
  readonly range: ImageRange;
  readonly origin: LimitedOrigin | undefined;
  readonly numbers: Pick<DownloadNumbers, 'searchMs' | 'retryMs' | 'cutMs'>;
  readonly signal: AbortSignal;
  /** Called when the fetch fails. */
  readonly onChange: () => void;
}

/** Unfinished bytes beyond this are no progress, so that a peer gains nothing by breaking off its segments. */
const MAX_UNFINISHED_BYTES = 64 * 2 ** 20;
/** Steps from the origin that wait for the disk. A stream does not store further ones. */
const MAX_WRITES = 16;

/**
 * Resolves when the fetch has begun. Afterwards this host knows the image, also after a restart.
 * @throws ImageError IMAGE_UNKNOWN_PARTS, IMAGE_BAD_MANIFEST, IMAGE_NO_SPACE, IMAGE_STORE_FAILED; the signal's reason
 */
export async function openSwarmSource(
  deps: SwarmSourceDeps,
  found: FoundManifest,
  options: SourceOptions,
): Promise<SwarmSource> {
  const source = new FetchedSource(deps, found, options);
  try {
    await source.start();
    const { has, recycle, spreads, waits, failure, fetched } = source;
    const [read, progress] = [source.read.bind(source), source.progress.bind(source)];
    const [readMissing, close] = [source.readMissing.bind(source), source.close.bind(source)];
    return { found, read, has, recycle, progress, spreads, waits, failure, fetched, readMissing, close };
  } catch (error) {
    await source.close();
    throw error;
  }
}

class FetchedSource implements SwarmSource {
  readonly found: FoundManifest;
  readonly #deps: SwarmSourceDeps;
  readonly #options: SourceOptions;
  readonly #manifest: Manifest;
  readonly #closing = new AbortController();
  readonly #signal: AbortSignal;
  readonly #reader: StepReader;
  readonly #release: () => void;
  readonly #writes = new Set<Promise<unknown>>();
  readonly #counts: ChunkCounts;
  #pieces: PieceSource | undefined;
  #fetching: Promise<unknown> = Promise.resolve();
  #failure: { readonly error: unknown } | undefined;
  #onLoss = (): void => {};
  #receivedBytes = 0;
  #directBytes = 0;
  #spreads = 0;
  #waits = 0;

  constructor(deps: SwarmSourceDeps, found: FoundManifest, options: SourceOptions) {
    const { store, swarm } = deps;
    const { selection: manifest = found.manifest, range, into } = options;
    [this.#deps, this.found, this.#options, this.#manifest] = [deps, found, options, manifest];
    const signal = (this.#signal = AbortSignal.any([options.signal, this.#closing.signal]));
    const sums = { wantedBytes: 0, presentBytes: 0, badChunks: 0 };
    this.#counts = { ...sums, bytesBySource: NO_BYTES, wireBytesBySource: NO_BYTES };
    const refetch: StepReaderDeps['refetch'] = (wants) => swarm.fetch(wants, { signal, origin: this.#pieces });
    this.#reader = createStepReader({ ...deps, refetch }, manifest, range, { signal, isLoaded: into === undefined });
    const reference = store.reference(manifest.packs);
    const stopListening = store.onAbsent((pack) => manifest.packs.includes(pack) && this.#onLoss());
    this.#release = () => {
      stopListening();
      reference.release();
    };
  }

  async start(): Promise<void> {
    const { store, catalog } = this.#deps;
    const { range, into } = this.#options;
    const signal = this.#signal;
    const isHere = into === undefined && isAllPresent(store, this.#manifest, range);
    const parts = isHere ? undefined : await this.#prepare();
    if (parts) {
      Object.assign(this.#counts, { wantedBytes: parts.plan.wantedBytes, presentBytes: parts.plan.presentBytes });
      this.#report();
    } else {
      // The chunks may be here before the signed record is: this host has uploaded the image.
      const records = await catalog.findRecords(this.found.record.ref, { signal });
      const { signature } = this.found.record;
      if (!records.some((record) => Buffer.compare(record.signature, signature) === 0))
        await noteParts(this.#deps, this.found, new Map(), { signal });
    }
    this.#keepFetching(parts).catch(() => {}); // rejects only when the source closes
  }

  async read(at: number): Promise<VerifiedStep> {
    const step = await this.#reader.read(at);
    const { into, range } = this.#options;
    // The fetch reports its last counts a moment after the last chunk is present.
    if (into && this.#directBytes === 0 && step.offset + step.length >= range.to) await this.#fetching;
    return step;
  }

  readonly has = (at: number): boolean => this.#reader.has(at);
  readonly recycle = (bytes: Uint8Array): void => this.#reader.recycle(bytes);
  readonly spreads = (): number => this.#spreads;
  readonly waits = (): number => this.#waits;
  readonly failure = (): { readonly error: unknown } | undefined => this.#failure;
  readonly fetched = (): BytesBySource => this.#counts.bytesBySource;

  progress(): number {
    const storedBytes = totalOf(this.#counts.bytesBySource);
    return Math.max(storedBytes, Math.min(this.#receivedBytes, storedBytes + MAX_UNFINISHED_BYTES));
  }

  async *readMissing(
    ...[range, mayEndEarly, open]: Parameters<SwarmSource['readMissing']>
  ): AsyncGenerator<VerifiedStep, void, undefined> {
    const { store } = this.#deps;
    const steps = imageSteps(this.#manifest, createDescriptorCache(this.#deps, this.#manifest), range);
    for await (const step of verifiedSteps(await missingSteps(store, steps, mayEndEarly), range, open)) {
      this.#signal.throwIfAborted();
      const pieces = this.#writes.size < MAX_WRITES ? step.pieces : [];
      const writing = Promise.all(pieces.map((piece) => store.writePiece(piece)));
      const settled = writing.catch(() => {}).finally(() => this.#writes.delete(settled));
      this.#writes.add(settled);
      // A full disk stops only a caller that wants the image in the store.
      if (this.#options.into) {
        await writing.catch((error: unknown) => {
          throw storeFailure('chunks from the origin were stored', error, this.#signal);
        });
      }
      this.#directBytes += step.bytes?.length ?? 0;
      this.#report();
      yield step;
    }
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error('the download has ended'));
    await Promise.all([this.#fetching, this.#reader.close(), ...this.#writes]);
    this.#release();
  }

  /** Gets the descriptors that the range needs, checks them against the manifest, and plans the fetch. */
  async #prepare(): Promise<Parameters<typeof fetchChunks>[1]> {
    const { range, origin, image, numbers } = this.#options;
    const [deps, manifest, signal] = [this.#deps, this.#manifest, this.#signal];
    const needed = { ...manifest, packs: packsIn(manifest, range) };
    const descriptors = await getDescriptors(deps, needed, { searchMs: numbers.searchMs, signal });
    const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
    const plan = await planFetch(deps, await rangeNeeds(manifest, descriptorOf, range), descriptorOf, { signal });
    await noteParts(deps, this.found, descriptors, { signal });
    this.#pieces = origin && originPieceSource(origin, image, manifest, descriptorOf);
    return { plan, descriptorOf };
  }

  /** Fetches again after a failure, with growing pauses, and whenever the store loses chunks of the image. */
  async #keepFetching(first: Parameters<typeof fetchChunks>[1] | undefined): Promise<void> {
    const { retryMs, cutMs } = this.#options.numbers;
    const signal = this.#signal;
    const fetch = async (parts: typeof first): Promise<void> =>
      fetchChunks(this.#deps, parts ?? (await this.#prepare()), this.#counts, {
        signal,
        label: asImage(this.found.record).ref,
        origin: this.#pieces,
        onBytes: (bytes) => void (this.#receivedBytes += bytes),
        onSpread: () => void (this.#spreads += 1),
        onQueued: () => void (this.#waits += 1),
        onNoSource: () => this.#deps.swarm.reportNoSource(this.found.record),
        onCounted: () => this.#report(),
      });
    for (let round = 0, pauseMs = 4 * retryMs; ; round += 1) {
      const loss = new Promise<void>((resolve) => (this.#onLoss = resolve));
      this.#failure = undefined;
      if (first || round > 0)
        this.#fetching = fetch(round === 0 ? first : undefined).catch((error: unknown) => (this.#failure = { error }));
      await this.#fetching;
      if (this.#failure) {
        this.#options.onChange();
        await this.#deps.clock.sleep(pauseMs, { signal });
        pauseMs = Math.min(2 * pauseMs, cutMs);
      } else await unlessAborted(loss, { signal });
    }
  }

  #report(): void {
    const { wantedBytes, presentBytes, bytesBySource, wireBytesBySource } = this.#counts;
    // A step from the origin may contain chunks that were present, or that the fetch brings too.
    const origin = Math.max(0, Math.min(this.#directBytes, wantedBytes - presentBytes - totalOf(bytesBySource)));
    this.#options.onCounts?.({
      ...this.#counts,
      bytesBySource: addBytes(bytesBySource, { origin }),
      wireBytesBySource: addBytes(wireBytesBySource, { origin: this.#directBytes }),
    });
  }
}
