/** The daemon's state for one `quarry fetch`: the download, and the virtual file from which the CLI reads ranges. */
import { closeSync } from 'node:fs';
import { aborted } from 'node:util';
import { NO_BYTES, type BytesBySource, type ImageRef, type OpenedImage } from '@quarry/content';
import type { FetchByteCounts } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/history';
import { serveRanges, type RangeExchange, type RangeFile } from '@quarry/gateway/ranges';
import { createSemaphore, unlessAborted, type Abortable } from '@quarry/runtime';
import { duplicateSocket } from '@quarry/runtime/linux';
import type { FetchBatch, ImageReceiver, ImageSize, Progressing } from '../../common/call-types.ts';
import { ControlError } from '../../control/control-error.ts';
import { findCacheDevice, sendBatches } from './cached-batches.ts';
import { createFetchProgress } from './fetch-progress.ts';
import { dataRangesOf, ForwardReader } from './forward-reader.ts';
import { openFetch, type OpenFetchDeps } from './open-fetch.ts';

export interface RunningFetchDeps extends OpenFetchDeps {
  /** Undefined if the cache is not file-backed. */
  readonly cacheDirectory?: string | undefined;
}

export interface FetchResult {
  /** Compressed size of the chunks received from other hosts. */
  readonly wireBytesBySource: BytesBySource;
  readonly imageBytes: number;
  readonly isSigned: boolean;
  readonly nameConflicts: number;
  /** Time during which the CLI was not waiting for the download. */
  readonly readerMs: number;
}

export class RunningFetch {
  readonly #deps: RunningFetchDeps;
  readonly #finished = Promise.withResolvers<void>();
  readonly #stop = new AbortController();
  readonly #requests = createSemaphore(1);
  #file: RangeFile | undefined;
  #sendBatches: ((channelFd: number) => AsyncGenerator<FetchBatch, FetchBatch>) | undefined;
  #batches: AsyncGenerator<FetchBatch, FetchBatch> | undefined;
  #waitedMs = 0;

  constructor(deps: RunningFetchDeps) {
    this.#deps = deps;
  }

  /**
   * Runs the download until the CLI calls `finish`.
   * @throws any error from `openFetch` or the download; the reason passed to `stop`; the signal's reason
   */
  async run(
    ref: ImageRef,
    { follow, setSize, bytes: counted }: RunningDownload,
    options: Abortable & Progressing & ImageReceiver,
  ): Promise<FetchResult> {
    const { clock } = this.#deps;
    const signal = AbortSignal.any([options.signal, this.#stop.signal]);
    const progress = createFetchProgress(clock, { image: ref, bytes: counted }, options);
    let wireBytesBySource = NO_BYTES;
    const onCounts = (counts: FetchByteCounts): void => {
      wireBytesBySource = counts.wireBytesBySource;
      progress.onArrived();
    };
    const onFound = (size: ImageSize): void => {
      setSize(size.dataBytes);
      void options.onFound?.(size);
    };
    const opening = { signal, follow, onCounts, onFound };
    const { image, manifest, nameConflicts, download, reopen } = await openFetch(this.#deps, ref, opening);
    const { imageBytes } = image;
    const isSigned = manifest !== undefined;
    const ranges = manifest ? dataRangesOf(manifest) : [{ offset: 0, length: imageBytes }];
    const totalBytes = ranges.reduce((sum, { length }) => sum + length, 0);
    let sentBytes = 0;
    const reader = new ForwardReader(download, async (): Promise<OpenedImage> => {
      const again = await reopen();
      sentBytes = 0;
      return again;
    });
    const onSent = (bytes: number): void => {
      sentBytes += bytes;
      progress.onSent(Math.min(sentBytes, totalBytes), totalBytes);
    };
    const open: RangeFile['open'] = async (range) => {
      const { bytes, recycle } = await this.#waitFor(reader.open(range));
      return { bytes: this.#watch(bytes, onSent), recycle };
    };
    try {
      this.#file = { sizeBytes: imageBytes, open };
      const cacheDevice = manifest && (await unlessAborted(findCacheDevice(this.#deps, manifest), { signal }));
      if (manifest && cacheDevice !== undefined)
        this.#sendBatches = (channelFd) => sendBatches(this.#deps, manifest, { channelFd, onSent, signal });
      const readyMs = clock.now();
      const hash = manifest?.hash ?? image.hash;
      const dataRanges = ranges.filter(({ length }) => length > 0);
      options.onReady?.({ image: ref, imageBytes, dataRanges, hash, isSigned, cacheDevice });
      await unlessAborted(this.#finished.promise, { signal });
      const readerMs = Math.max(0, clock.now() - readyMs - this.#waitedMs);
      return { wireBytesBySource, imageBytes, isSigned, nameConflicts, readerMs };
    } finally {
      this.stop(new ControlError('CONTROL_LOST', 'the download has ended'));
      await reader.close();
    }
  }

  /**
   * Serves a range request.
   * @throws ControlError CONTROL_BAD_REQUEST; any error from `serveRanges`
   */
  async serve(exchange: RangeExchange): Promise<void> {
    const file = this.#file;
    if (!file) throw new ControlError('CONTROL_BAD_REQUEST', 'the download is not ready yet');
    const signal = AbortSignal.any([exchange.signal, this.#stop.signal]);
    await this.#requests.run(() => serveRanges({ ...exchange, signal }, file), { signal });
  }

  /**
   * Keeps the connection as the channel for `nextBatch`, until the CLI closes it or the download ends.
   * @throws ControlError CONTROL_BAD_REQUEST
   */
  async serveChannel({ request, response, signal }: RangeExchange): Promise<void> {
    const send = this.#sendBatches;
    if (!send || this.#batches) throw new ControlError('CONTROL_BAD_REQUEST', 'this download cannot be cloned');
    using opened = new DisposableStack();
    const batches = send(opened.adopt(duplicateSocket(request.socket), closeSync));
    this.#batches = batches;
    response.flushHeaders();
    await Promise.race([aborted(signal, this), aborted(this.#stop.signal, this)]);
    await batches.return({ kind: 'incomplete' });
    response.destroy();
  }

  /** @throws ControlError CONTROL_BAD_REQUEST; the errors of `sendBatches` */
  async nextBatch(): Promise<FetchBatch> {
    if (!this.#batches) throw new ControlError('CONTROL_BAD_REQUEST', 'the download has no channel');
    return (await this.#waitFor(this.#batches.next())).value ?? { kind: 'incomplete' };
  }

  /** Called when the CLI has received all the data that it needs. */
  finish(): void {
    this.#finished.resolve();
  }

  /** Makes `run` reject with `reason`. Only the first call has an effect. */
  stop(reason: unknown): void {
    this.#stop.abort(reason);
  }

  async *#watch(bytes: AsyncIterable<Uint8Array>, onSent: (bytes: number) => void): AsyncGenerator<Uint8Array> {
    const blocks = bytes[Symbol.asyncIterator]();
    for (;;) {
      const next = await this.#waitFor(blocks.next());
      if (next.done === true) return;
      onSent(next.value.length);
      yield next.value;
    }
  }

  /**
   * Awaits a read and records the time spent waiting. A read error also makes `run` reject, because an HTTP response
   * that has already started cannot carry an error.
   */
  async #waitFor<T>(reading: Promise<T>): Promise<T> {
    const { clock } = this.#deps;
    const beganMs = clock.now();
    try {
      return await reading;
    } catch (error) {
      this.stop(error);
      throw error;
    } finally {
      this.#waitedMs += clock.now() - beganMs;
    }
  }
}
