import type { OriginRead } from '@quarry/content';
import {
  CodedError,
  systemClock,
  type Abortable,
  type Clock,
  type AbortOptions,
  createBufferAllocator,
} from '@quarry/runtime';
import { limitedBytes, limitedOrigin } from '../../../download/src/direct/limited-origin.ts';
import { openDriver } from '../../../download/src/download.ts';
import { Driver } from '../../../download/src/driver.ts';
import { downloadDefaults, type DownloadTuning } from '../../../download/src/options.ts';
import type { ClusterPort } from '../../../download/src/resolver.ts';
import type { ClusterSource } from '../../../download/src/resolver.ts';
import type { GlanceImage, ImageService, PendingImage } from '../../src/index.ts';

type OpenOptions = { readonly offset: number; readonly length: number; readonly signal: AbortSignal };

/** The data that the cluster provides, starting at the requested offset. */
export interface OpenedImage {
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Number of bytes received so far, in any order. By default, only the data yielded by `bytes` counts as progress. */
  readonly progress?: () => number;
}

/** The data that one `ingest` call received, and its outcome. */
export interface Taken {
  readonly image: PendingImage;
  bytes: Buffer;
  outcome: 'taking' | 'published' | 'nothing';
  readonly ended: Promise<void>;
}

/**
 * An image service that runs the real download state machine against an in-memory cluster, whose images are supplied by
 * the test.
 */
export interface MemoryImages extends ImageService {
  /** Resolves to undefined if no node has the image. */
  onOpen: (image: GlanceImage, options: OpenOptions) => Promise<OpenedImage | undefined>;
  /** Resolves when a seeder has signed the image. By default, the seeders decline. */
  onAwaitSignature: (image: GlanceImage, abortOptions: Abortable) => Promise<void>;
  onOriginRead: (signal: AbortSignal) => Promise<OriginRead>;
  readonly opened: { readonly image: GlanceImage; readonly offset: number; readonly length: number }[];
  readonly taken: Taken[];
  /** The images that this host asked the seeders to sign. */
  readonly awaited: GlanceImage[];
  /** Glance read accounting: the number of read slots currently held, and the total bytes requested. */
  readonly origin: { held: number; takenBytes: number };
}

export function createMemoryImages(clock: Clock = systemClock, chosen: Partial<DownloadTuning> = {}): MemoryImages {
  const reads = { openOriginRead: ({ signal }: AbortOptions = {}) => memory.onOriginRead(signal as AbortSignal) };
  const opened: MemoryImages['opened'] = [];
  const taken: Taken[] = [];
  const awaited: MemoryImages['awaited'] = [];
  const origin = { held: 0, takenBytes: 0 };
  const memory: MemoryImages = {
    opened,
    taken,
    awaited,
    origin,
    onOpen: async () => undefined,
    onAwaitSignature: async ({ ref }) => {
      throw new CodedError('SWARM_NOT_SIGNED', `no seeder has signed image ${ref}`, { canRetry: true });
    },
    onOriginRead: async () => {
      origin.held += 1;
      return {
        async take(bytes, abortOptions) {
          abortOptions?.signal?.throwIfAborted();
          origin.takenBytes += bytes;
        },
        release() {
          origin.held -= 1;
        },
      };
    },
    open(image, { offset, length, signal, awaitsSeeder, onProblem, follow, ...options }) {
      const awaitSignature = async (abortOptions: Abortable): Promise<boolean> => {
        await options.client?.wait(async (ofClient) => {
          awaited.push(image);
          await memory.onAwaitSignature(image, { signal: AbortSignal.any([abortOptions.signal, ofClient.signal]) });
        });
        return true;
      };
      const cluster: ClusterPort = {
        async findSource(at, abortOptions) {
          opened.push({ image, offset: at, length: offset + length - at });
          const found = await memory.onOpen(image, {
            offset: at,
            length: offset + length - at,
            signal: abortOptions.signal,
          });
          return found && sourceOf(found, at);
        },
        awaitSignature: awaitsSeeder ? awaitSignature : undefined,
      };
      const deps = { cluster, clock, signal, onProblem, origin: limitedOrigin(options.origin, reads) };
      const described = { ...image, format: undefined, version: '' };
      const tuning = { ...downloadDefaults, ...chosen };
      const driver = new Driver({ ...deps, tuning, image: described }, { from: offset, to: offset + length });
      follow(driver);
      return openDriver(driver);
    },
    limit: (bytes, { signal }) => limitedBytes(reads, { signal }, () => bytes),
    async ingest(image, read, { confirm, signal }) {
      let ended: () => void = () => {};
      const entry: Taken = {
        image,
        bytes: Buffer.alloc(0),
        outcome: 'taking',
        ended: new Promise((resolve) => {
          ended = resolve;
        }),
      };
      taken.push(entry);
      try {
        const blocks: Uint8Array[] = [];
        for await (const block of read(createBufferAllocator({ bufferBytes: 65_536 }).openPool())) {
          signal.throwIfAborted();
          blocks.push(block);
        }
        entry.bytes = Buffer.concat(blocks);
        await confirm(entry.bytes.length);
        entry.outcome = 'published';
      } catch (error) {
        entry.outcome = 'nothing';
        throw error;
      } finally {
        ended();
      }
    },
    async forget() {},
  };
  return memory;
}

function sourceOf({ bytes, progress = () => 0 }: OpenedImage, from: number): ClusterSource {
  const blocks = bytes[Symbol.asyncIterator]();
  let step = { offset: from, length: 0, bytes: new Uint8Array() as Uint8Array };
  let last = Promise.resolve(step);
  const read = async (at: number): Promise<typeof step> => {
    while (step.offset + step.length <= at) {
      const { done, value } = await blocks.next();
      if (done) throw new Error('the source has ended');
      step = { offset: step.offset + step.length, length: value.length, bytes: value };
    }
    return step;
  };
  return {
    read: (at) => (last = last.then(() => read(at))),
    has: () => false,
    arrivedBytes: progress,
    spreads: 0,
    waits: 0,
    failure: undefined,
    progress: () => ({ peer: 0, seeder: 0, origin: 0, missingBytes: undefined }),
    recycle() {},
    async close() {},
  };
}

/** Returns a source that yields the requested range of `bytes` in blocks. */
export function openBytes(
  bytes: Uint8Array,
  { offset, length }: { readonly offset: number; readonly length: number },
  blockBytes = 65_536,
): OpenedImage {
  return {
    bytes: (async function* () {
      for (let at = offset; at < offset + length; at += blockBytes) {
        const block = bytes.subarray(at, Math.min(at + blockBytes, offset + length));
        yield block;
      }
    })(),
  };
}

/** Returns a source that yields `bytes` up to image offset `breakAt`, and then calls `then` to simulate a failure. */
export function openBroken(
  bytes: Uint8Array,
  options: { readonly offset: number; readonly length: number },
  breakAt: number,
  then: () => Promise<unknown>,
): OpenedImage {
  const whole = openBytes(bytes, { offset: options.offset, length: Math.max(0, breakAt - options.offset) });
  return {
    ...whole,
    bytes: (async function* () {
      yield* whole.bytes;
      await then();
    })(),
  };
}
