/** Reads any range of a guest view: from the store, or from another host if the store lacks it or does not work. */
import { chunkLength, chunkOffset, hasChunk, maskedBytes, pieceChunks } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId, PackStore, VerifiedPiece } from '@quarry/content';
import { createChunkReader, imageSteps } from '@quarry/image';
import type { ImageRange, StepPart } from '@quarry/image';
import { unlessAborted } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { DirectRead } from '../cluster/direct-reads.ts';
import type { GuestPriority } from './guest-priority.ts';
import { createReadAhead, MAX_AHEAD_BYTES } from './read-patterns.ts';

export interface ViewReaderDeps {
  readonly store: PackStore;
  readonly descriptorOf: (pack: PackId) => Promise<PackDescriptor>;
  readonly readChunks: DirectRead;
  /** Stores chunks that came from another host. A failure does not fail the read. */
  readonly keep: (piece: VerifiedPiece) => Promise<void>;
  /** Called with the time that a read has waited for other hosts. */
  readonly onWait: (ms: number) => void;
  /** Called each time that no host has sent a chunk for which a read waits. */
  readonly onNoSource: () => void;
  readonly priority: GuestPriority;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Resolves to the verified bytes of the range. Waits until a host has them, or the signal aborts. */
export type ViewReader = (range: ImageRange, options: Abortable) => Promise<Uint8Array>;

/** Time without data after which the next source is asked. It doubles with each attempt, for slow links. */
const STALL_MS = 500;
const MAX_STALL_MS = 4000;
const RETRY_MS = 200;

/** A part of a step, with its offset in the image. */
type Run = Pick<StepPart, 'descriptor' | 'firstChunk' | 'count'> & { readonly offset: number };

/** `closing` ends the reads from other hosts. */
export function createViewReader(deps: ViewReaderDeps, manifest: Manifest, closing: Abortable): ViewReader {
  const { store, clock } = deps;
  const stored = createChunkReader(deps, closing);
  const fetcher = createChunkFetcher(deps, closing);
  const aheadOf = createReadAhead();

  const isPresent = ({ descriptor, firstChunk, count }: Run): boolean => {
    const present = store.present(descriptor.id);
    return present !== undefined && numbers(firstChunk, count).every((chunk) => hasChunk(present, chunk));
  };
  const runsOf = async (range: ImageRange): Promise<Run[]> => {
    const steps = await Array.fromAsync(imageSteps(manifest, deps.descriptorOf, range));
    return steps.flatMap(({ offset, parts }) => parts.map((part) => ({ ...part, offset: offset + part.at })));
  };
  const readStored = async (run: Run): Promise<Uint8Array | undefined> => {
    const { descriptor, firstChunk, count, offset } = run;
    const length = chunkOffset(descriptor, firstChunk + count) - chunkOffset(descriptor, firstChunk);
    const bytes = new Uint8Array(length);
    return await stored.read({ offset, length, parts: [{ ...run, at: 0, length }] }, bytes).then(
      () => bytes,
      () => undefined,
    );
  };
  /** Passes the bytes of the run to `onBytes`, in parts and in any order. */
  const readRun = async (run: Run, onBytes: (bytes: Uint8Array, offset: number) => void, { signal }: Abortable) => {
    const { descriptor, firstChunk, count } = run;
    const whole = isPresent(run) ? await readStored(run) : undefined;
    if (whole) return onBytes(whole, run.offset);
    const readChunk = async (chunk: number): Promise<void> => {
      const offset = run.offset + chunkOffset(descriptor, chunk) - chunkOffset(descriptor, firstChunk);
      const one = { descriptor, firstChunk: chunk, count: 1, offset };
      for (let attempt = 0; ; attempt += 1) {
        const bytes =
          (isPresent(one) ? await readStored(one) : undefined) ??
          (await unlessAborted(fetcher.fetch(descriptor, chunk, attempt), { signal }));
        if (bytes) return onBytes(bytes, offset);
        closing.signal.throwIfAborted(); // the server then turns to the complete file
        deps.onNoSource();
        await clock.sleep(RETRY_MS, { signal });
      }
    };
    await Promise.all(numbers(firstChunk, count).map(readChunk));
  };
  /** A long run reads whole pieces, because only those are compressed on the link. */
  const readAhead = async (from: number, bytes: number): Promise<void> => {
    const runs = await runsOf({ from, to: Math.min(manifest.imageBytes, from + bytes) });
    for (const { descriptor, firstChunk, count } of runs) {
      const last = pieceChunks(descriptor, Math.floor((firstChunk + count - 1) / descriptor.chunksPerPiece));
      const end = bytes >= MAX_AHEAD_BYTES / 4 ? last.first + last.count : firstChunk + count;
      const present = store.present(descriptor.id);
      // Without a working store, chunks that are read ahead would be lost.
      for (const chunk of present && fetcher.isKeeping() ? numbers(firstChunk, end - firstChunk) : [])
        if (present && !hasChunk(present, chunk)) void fetcher.fetch(descriptor, chunk, 0);
    }
  };

  return async (range, options) => {
    const { from, to } = range;
    const beganAtMs = clock.now();
    const runs = await runsOf(range);
    const isMiss = !runs.every(isPresent);
    const result = new Uint8Array(to - from);
    const onBytes = (bytes: Uint8Array, offset: number): void =>
      result.set(bytes.subarray(Math.max(0, from - offset), to - offset), Math.max(0, offset - from));
    const reading = Promise.all(runs.map((run) => readRun(run, onBytes, options)));
    const aheadBytes = aheadOf(range, isMiss);
    if (aheadBytes > 0 && to < manifest.imageBytes) readAhead(to, aheadBytes).catch(() => {}); // a read would report it
    await reading.finally(() => isMiss && deps.onWait(clock.now() - beganAtMs));
    return result;
  };
}

/** Chunks of one piece that are requested together. */
interface Batch {
  mask: number;
  readonly arrived: Promise<VerifiedPiece | undefined>;
}

/** Requests each chunk only once at a time, and those of one piece together. */
function createChunkFetcher(deps: ViewReaderDeps, { signal }: Abortable) {
  /** By piece. A batch remains until its chunks are in the store. */
  const batches = new Map<string, Batch[]>();
  /** The batches that have not been sent yet. */
  const unsent = new Map<string, Batch>();
  let isKeeping = true;

  const begin = (key: string, descriptor: PackDescriptor, piece: number, attempt: number): Batch => {
    const stallMs = Math.min(MAX_STALL_MS, STALL_MS * 2 ** attempt);
    const read = () => deps.readChunks({ descriptor, piece, mask: batch.mask }, { stallMs, signal });
    const send = (): Promise<VerifiedPiece | undefined> => {
      unsent.delete(key);
      // Chunks that no host has sent must not stop the background download, which may find other sources.
      return attempt === 0 ? deps.priority.urgent(read) : read();
    };
    const arrived = Promise.resolve().then(send);
    const batch: Batch = { mask: 0, arrived: arrived.catch(() => undefined) };
    const remove = (): void => {
      const others = batches.get(key)?.filter((other) => other !== batch) ?? [];
      if (others.length > 0) batches.set(key, others);
      else batches.delete(key);
    };
    const keep = async (verified: VerifiedPiece | undefined): Promise<void> => {
      if (verified)
        isKeeping = await deps.keep(verified).then(
          () => true,
          () => false,
        );
      remove();
    };
    void batch.arrived.then(keep);
    batches.set(key, [...(batches.get(key) ?? []), batch]);
    unsent.set(key, batch);
    return batch;
  };
  return {
    isKeeping: () => isKeeping,
    /** Resolves to undefined if no host has sent the chunk. Never rejects. */
    async fetch(descriptor: PackDescriptor, chunk: number, attempt: number): Promise<Uint8Array | undefined> {
      const piece = Math.floor(chunk / descriptor.chunksPerPiece);
      const [key, bit] = [`${piece} ${descriptor.id}`, 1 << (chunk % descriptor.chunksPerPiece)];
      const batch =
        batches.get(key)?.find(({ mask }) => mask & bit) ?? unsent.get(key) ?? begin(key, descriptor, piece, attempt);
      batch.mask |= bit;
      const verified = await batch.arrived;
      const at = maskedBytes(descriptor, piece, batch.mask & (bit - 1));
      return verified?.bytes.subarray(at, at + chunkLength(descriptor, chunk));
    },
  };
}

function numbers(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}
