import type { BytesBySource, ImageCatalog, Manifest, Origin, OriginImage, PackStore, Swarm } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import type { Clock, Logger, Random, Waiting } from '@quarry/runtime';
import { createChunkReader, readLent, type ChunkReaderDeps } from '../chunk-reader.ts';
import { noteParts } from '../fetch/descriptors.ts';
import type { FoundManifest } from '../fetch/find-image.ts';
import { isAllPresent } from '../image-layout.ts';
import { createDescriptorCache, imageSteps, type ImageRange, type ImageStep } from '../image-steps.ts';
import { imageDefaults } from '../options.ts';
import type { Compute } from '../threads/compute.ts';
import { BackgroundFetch } from './background-fetch.ts';
import { createArrivals, streamedSteps, type StreamedStepsDeps } from './streamed-steps.ts';

export interface StreamDeps {
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly swarm: Swarm;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly compute?: Pick<Compute, 'read' | 'blocks'> | undefined;
}

export interface StreamOptions {
  readonly range: ImageRange;
  /**
   * Chunks of the image in another order, in the form of a manifest. They are read instead of the image, and `range`
   * is a part of them. Not together with `source`, which has only the image itself.
   */
  readonly selection?: Manifest | undefined;
  readonly source?: { readonly origin: Origin; readonly described: OriginImage } | undefined;
  readonly patienceMs: number;
  readonly stallMs: number;
  readonly signal: AbortSignal | undefined;
  /** Called as chunks arrive, in whatever order. */
  readonly onProgress?: (() => void) | undefined;
}

export interface ImageStream {
  /** The work starts with the first call of `next`. */
  readonly bytes: AsyncGenerator<Uint8Array, void, undefined>;
  bytesBySource(): BytesBySource;
  /** Grows with every 16 KiB received, and for `spreadMs` also while other hosts receive the image. */
  moves(): number;
  recycle(bytes: Uint8Array): void;
  /** Ends what is under way; the stream then ends with an error. */
  stop(): void;
}

const zeros = new Uint8Array(imageDefaults.stepBytes);

/** A range of an image whose manifest is known: what is missing is fetched while what is here is read. */
export function streamImage(
  deps: StreamDeps,
  found: Pick<FoundManifest, 'record' | 'manifest'>,
  options: StreamOptions,
): ImageStream {
  const { store, swarm, clock, logger } = deps;
  const { range, source, stallMs, selection: manifest = found.manifest } = options;
  const stopping = new AbortController();
  const signal = options.signal ? AbortSignal.any([options.signal, stopping.signal]) : stopping.signal;
  const stop = (): void => stopping.abort(new Error('the reader stopped'));
  const fetch = new BackgroundFetch(deps, { ...options, signal });
  let sentBytes = 0;
  const reading = {
    compute: deps.compute,
    store,
    swarm,
    logger,
    get lastResort() {
      return fetch.lastResort;
    },
  };
  const loader = createStepLoader(reading, { signal });

  /**
   * The chunks of an image may be here before its manifest is: this node fetched its packs while another one read it.
   */
  const isNoted = async (): Promise<boolean> => {
    const records = await deps.catalog.findRecords(found.record.ref, { signal });
    return records.some((record) => record.manifest === manifest.id);
  };

  async function* iterate(): AsyncGenerator<Uint8Array, void, undefined> {
    const lease = store.lease(manifest.packs);
    const arrivals = createArrivals(store, new Set(manifest.packs));
    const onAbort = (): void => arrivals.end(signal.reason);
    try {
      signal.throwIfAborted();
      signal.addEventListener('abort', onAbort, { once: true });
      if (!isAllPresent(store, manifest, range)) await fetch.start(found, (error) => arrivals.end(error));
      else if (!(await isNoted())) await noteParts(deps, found, new Map(), { signal });
      const descriptors = createDescriptorCache({ store }, manifest, { signal });
      const steps = imageSteps(manifest, descriptors, range);
      const streaming: StreamedStepsDeps = {
        clock,
        arrivals,
        comes: () => arrivals.count + fetch.moves,
        moves: () => arrivals.count + fetch.moves + fetch.spreads,
        load: (step) => loader.load(step, arrivals.hasBrought(step.parts)),
        rescue: source && ((step) => fetch.rescue(source.origin, source.described, step)),
        hurry: (awaited) => fetch.hurry(awaited),
        stop,
      };
      for await (const step of streamedSteps(streaming, steps, { stallMs, signal })) {
        const first = Math.max(range.from, step.offset) - step.offset;
        const last = Math.min(range.to, step.offset + step.length) - step.offset;
        for (let at = first; at < last; ) {
          const bytes = step.bytes?.subarray(at, last) ?? zeros.subarray(0, Math.min(zeros.length, last - at));
          at += bytes.length;
          sentBytes += bytes.length;
          yield bytes;
        }
      }
    } finally {
      stop();
      signal.removeEventListener('abort', onAbort);
      arrivals.stop();
      await fetch.settled();
      lease.release();
    }
  }
  return {
    bytes: iterate(),
    bytesBySource() {
      const { peer, seeder, origin } = fetch.bytesBySource;
      return { local: Math.max(0, sentBytes - peer - seeder - origin), peer, seeder, origin };
    },
    moves: () => fetch.moves + fetch.spreads,
    recycle: (bytes) => loader.recycle(bytes),
    stop,
  };
}

/** Reads steps out of the store into buffers that may be used again. */
export interface StepLoader {
  /** Hashes every chunk unless `isHashed` says that this was just done. @throws ImageError as ChunkReader */
  load(step: ImageStep, isHashed: boolean): Promise<Uint8Array>;
  /**
   * Reuses a buffer from `load`, or a part of one, with all that it contains. Ignores other buffers, and those that
   * were returned before.
   */
  recycle(bytes: Uint8Array): void;
}

/**
 * Loads steps into buffers that are reused: a new megabyte for each step costs more than reading and hashing it, most
 * of all in shared memory, which other threads can read into. Shared memory is used only after the first buffers have
 * been returned.
 */
function createStepLoader(
  deps: ChunkReaderDeps & { readonly compute?: Pick<Compute, 'read' | 'blocks'> | undefined },
  options: Waiting = {},
): StepLoader {
  const { store, compute } = deps;
  const reader = createChunkReader(deps, options);
  const out = new WeakSet<ArrayBufferLike>(); // a reader may never return its buffers
  const pool = compute?.blocks.openPool();
  let isRecycling = false;
  return {
    async load(step, isHashed) {
      const shared = isRecycling ? pool?.take().subarray(0, step.length) : undefined;
      const bytes = shared ?? new Uint8Array(step.length);
      // Other threads are only worth using if the step must be hashed.
      const isRead = !isHashed && shared && compute && (await readLent({ store, compute }, step, bytes, options));
      if (!isRead) await reader.read(step, bytes, isHashed);
      out.add(bytes.buffer);
      return bytes;
    },
    recycle(bytes) {
      if (!out.delete(bytes.buffer)) return;
      isRecycling = true;
      pool?.give(bytes);
      // Freed at once, or each download that waits for the network would keep a megabyte.
      freeBytes(bytes);
    },
  };
}
