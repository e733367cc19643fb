import type { BytesBySource, OpenedImage } from '@quarry/content';
import { errorCode, messageOf, type Clock } from '@quarry/runtime';
import type { HandlerDeps } from '../exchange.ts';
import { GatewayError } from '../gateway-error.ts';
import type { GlanceCaller, GlanceImage, ImageService, GlanceRead } from '../ports.ts';

/** Consecutive bytes of an image, from one place. */
export interface ByteSource extends Omit<OpenedImage, 'bytes'> {
  readonly kind: 'quarry' | 'glance';
  /** The next bytes; one call at a time. */
  next(): Promise<IteratorResult<Uint8Array, unknown>>;
  /** Stops all work. A call of `next` that is under way may never settle. */
  end(reason: unknown): void;
}

/**
 * Opens an image in Quarry. Undefined if no node knows it. `signal` only ends the opening; the source lives until
 * `wanted.signal` aborts.
 */
export async function openQuarrySource(
  images: ImageService,
  wanted: WantedBytes,
  signal: AbortSignal,
  onProgress?: () => void,
): Promise<ByteSource | undefined> {
  const { image, caller, offset, length } = wanted;
  const ending = new AbortController();
  const onAbort = (): void => ending.abort(signal.reason);
  signal.addEventListener('abort', onAbort, { once: true });
  const opened = await images
    .open(image, { caller, offset, length, signal: AbortSignal.any([wanted.signal, ending.signal]), onProgress })
    .finally(() => signal.removeEventListener('abort', onAbort));
  if (!opened) return undefined;
  const iterator = opened.bytes[Symbol.asyncIterator]();
  return {
    kind: 'quarry',
    next: () => iterator.next(),
    end(reason) {
      ending.abort(reason);
      // A running generator handles this call after its current step.
      void iterator.return?.().then(undefined, () => {});
    },
    bytesBySource: () => opened.bytesBySource(),
    moves: () => opened.moves?.() ?? 0,
    isProvenLast: opened.isProvenLast ?? false,
    recycle: (bytes) => opened.recycle?.(bytes),
  };
}

export function sumBySource(sources: readonly ByteSource[]): BytesBySource {
  const sum = { local: 0, peer: 0, seeder: 0, origin: 0 };
  for (const source of sources) {
    const { local, peer, seeder, origin } = source.bytesBySource();
    sum.local += local;
    sum.peer += peer;
    sum.seeder += seeder;
    sum.origin += origin;
  }
  return sum;
}

export interface WantedBytes {
  readonly image: GlanceImage;
  readonly caller: GlanceCaller;
  /** First byte of the image. */
  readonly offset: number;
  readonly length: number;
  readonly signal: AbortSignal;
}

export type FoundSource =
  | { readonly kind: 'quarry'; readonly source: ByteSource }
  /** This host may read from Glance. `read` is undefined if the budget has failed. */
  | { readonly kind: 'glance'; readonly read: GlanceRead | undefined };

export interface FindSourceOptions {
  /**
   * How long Quarry may make no progress before the download also queues for a read of Glance; 0 queues at once. It
   * queues earlier if Quarry refuses. Pieces of an image arrive in any order, so the first byte may be late. Hosts that
   * gave up too early would all read from Glance.
   */
  readonly headStartMs: number;
  /** How long before Quarry is asked for the first time. */
  readonly openAfterMs: number;
  /**
   * Whether the whole image will be ingested while it is read from Glance. Then one host reads it, and the others wait
   * until it is published. Default false.
   */
  readonly willIngest?: boolean;
  /** Called with the reason why Quarry cannot open the image. */
  readonly onRefusal: (reason: string) => void;
  /** Called when the download joins the queue for Glance. */
  readonly onQueue?: (() => void) | undefined;
}

/**
 * Finds a source for the bytes: Quarry, otherwise Glance as soon as its budget has room. Meanwhile Quarry is asked
 * again, since the host that reads the image from Glance is publishing it. Rejects only with the signal's reason.
 */
export async function findSource(
  deps: HandlerDeps,
  wanted: WantedBytes,
  options: FindSourceOptions,
): Promise<FoundSource> {
  const { images, clock, numbers } = deps;
  const settled = new AbortController();
  const signal = AbortSignal.any([wanted.signal, settled.signal]);
  const firstRefusal = Promise.withResolvers<void>();
  let progressAtMs = clock.now();

  const tryQuarry = async (): Promise<FoundSource> => {
    if (options.openAfterMs > 0) await clock.sleep(options.openAfterMs, { signal });
    for (;;) {
      try {
        const source = await openQuarrySource(images, wanted, signal, () => (progressAtMs = clock.now()));
        if (source) return { kind: 'quarry', source };
        options.onRefusal('unknown-image');
      } catch (error) {
        signal.throwIfAborted();
        options.onRefusal(errorCode(error) ?? 'unknown');
      }
      firstRefusal.resolve();
      await clock.sleep(numbers.retryMs, { signal });
    }
  };
  const headStart = async (): Promise<void> => {
    for (let ms = options.headStartMs; ms > 0; ms = progressAtMs + options.headStartMs - clock.now())
      await clock.sleep(ms, { signal });
  };
  const tryGlance = async (): Promise<FoundSource> => {
    await Promise.race([firstRefusal.promise, headStart()]);
    signal.throwIfAborted(); // the bytes may have been found in the same moment
    options.onQueue?.();
    return await queueForGlance(deps, { signal, image: options.willIngest ? wanted.image : undefined });
  };

  const tries = [tryQuarry(), tryGlance()];
  let winner: FoundSource | undefined;
  try {
    winner = await Promise.race(tries);
    return winner;
  } finally {
    // A source or a read of Glance that comes too late must be released.
    for (const late of tries) late.then((found) => found === winner || giveBack(found)).catch(() => {});
    settled.abort(new Error('another source has the bytes'));
  }
}

function giveBack(found: FoundSource): void {
  if (found.kind === 'glance') found.read?.release();
  else found.source.end(new Error('another source had the bytes'));
}

async function queueForGlance(
  { images, logger }: HandlerDeps,
  options: Parameters<ImageService['openOriginRead']>[0],
): Promise<FoundSource> {
  try {
    return { kind: 'glance', read: await images.openOriginRead(options) };
  } catch (error) {
    options.signal.throwIfAborted();
    // The budget only protects Glance from load. If it fails, the host must still get its image.
    const message = messageOf(error);
    logger.error(
      'cannot apply the limit on reads from Glance. Reading the image without it, because Nova cannot wait',
      { code: errorCode(error), message },
    );
    return { kind: 'glance', read: undefined };
  }
}

/**
 * @throws GatewayError GATEWAY_STALLED if nothing arrived for `limitMs`, the signal's reason, or the error of the
 * source
 */
export function nextBlock(
  source: ByteSource,
  clock: Clock,
  limitMs: number,
  signal: AbortSignal,
): Promise<IteratorResult<Uint8Array, unknown>> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) return reject(signal.reason);
    let cancel = (): void => {};
    const settle = (): void => {
      cancel();
      signal.removeEventListener('abort', onAbort);
    };
    const onAbort = (): void => {
      settle();
      reject(signal.reason);
    };
    // Pieces arrive in any order, so the next block may come last. The wait continues while others arrive.
    const watch = (seen: number): void => {
      cancel = clock.after(limitMs, () => {
        const now = progressOf(source);
        if (now > seen) return watch(now);
        settle();
        reject(stalled(limitMs));
      });
    };
    watch(progressOf(source));
    signal.addEventListener('abort', onAbort);
    source.next().then(
      (block) => {
        settle();
        resolve(block);
      },
      (error: unknown) => {
        settle();
        reject(error);
      },
    );
  });
}

/** A counter that grows while a source receives data or expects more. */
export function progressOf(source: ByteSource): number {
  const { local, peer, seeder, origin } = source.bytesBySource();
  return local + peer + seeder + origin + (source.moves?.() ?? 0);
}

/** Throws if a source has ended too early, or has sent too many bytes. */
export function checkBlock(
  block: IteratorResult<Uint8Array, unknown>,
  kind: ByteSource['kind'],
  { at, length }: { readonly at: number; readonly length: number },
): asserts block is IteratorYieldResult<Uint8Array> {
  const code = kind === 'glance' ? 'GATEWAY_GLANCE_TRUNCATED' : 'GATEWAY_SOURCE_BROKEN';
  const details = { at, length, kind };
  if (block.done === true) {
    throw new GatewayError(code, `a source sent only ${at} of ${length} bytes`, { details });
  }
  if (at + block.value.length > length) {
    throw new GatewayError('GATEWAY_SOURCE_BROKEN', `a source sent more than the requested ${length} bytes`, {
      details,
    });
  }
}

export function stalled(ms: number): GatewayError {
  const message = `received no data of the image from Glance or other hosts for ${ms / 1000} s`;
  return new GatewayError('GATEWAY_STALLED', message, { details: { ms } });
}
