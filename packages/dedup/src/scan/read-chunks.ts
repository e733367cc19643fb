/** Reads an image from its origin once, and finds the chunks of both its file and its raw image, as a seeder does. */
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import {
  chooseChunker,
  createChunker,
  findFormats,
  fixed64k,
  hasUncompressedClusters,
  imageRef,
  isZero,
} from '@quarry/content';
import type { Origin, OriginImage } from '@quarry/content';
import { digestImage, openSparse } from '@quarry/image';
import type { Compute, SparseSource } from '@quarry/image';
import { messageOf } from '@quarry/runtime';
import type { Abortable, BufferPool, RateLimit } from '@quarry/runtime';
import { bytesOf, keysOf, unionOf, type ChunkKeys } from './chunk-keys.ts';
import { isTruncatedQcow2 } from './is-truncated.ts';
import { ScanError } from './scan-error.ts';
import type { ImageChunks } from './sharing-rules.ts';
import { createTemporaryDirectory, type TemporaryDirectory } from './temporary-directory.ts';

/** An image to scan, and the origin to read it from. */
export interface ScanSource {
  readonly origin: Origin;
  readonly image: OriginImage;
}

/** The seeder's converter. Its errors explain why an image cannot be converted. */
export interface RawConverter {
  /** The number of leading bytes that `inspect` requires. */
  readonly headBytes: number;
  /** Returns the image's format, or throws if the image is not safe to convert. */
  inspect(head: Buffer, declared: string | undefined): string;
  /**
   * Converts an inspected file in a sandbox. `sourceBytes` is the amount of data in the file, and `reserve` receives an
   * upper bound on the data to be written.
   */
  convert(
    file: { readonly path: string; readonly format: string },
    rawPath: string,
    options: Abortable & { readonly sourceBytes: number; readonly reserve: (bytes: number) => Promise<void> },
  ): Promise<void>;
}

export interface ReadChunksDeps {
  readonly compute: Compute;
  readonly converter: RawConverter;
  readonly openDirectory: (directory: string) => Origin;
  /** The parent directory for temporary files. */
  readonly temporaryRoot: string;
}

interface ReadOptions extends Abortable {
  /** Of a base image, only the chunks of the disk count. See `diskChunksOf`. */
  readonly isBase: boolean;
  /** Limits the reads from the origin. */
  readonly limit: RateLimit;
  /** Called with the number of bytes read from the origin so far. */
  readonly onRead: (bytes: number) => void;
  readonly onConvert: () => void;
}

export interface ReadImage extends ImageChunks {
  /** Why the image could not be converted to raw. */
  readonly conversionProblem?: string;
  readonly isTruncated: boolean;
}

interface Stream extends SparseSource {
  readonly image: OriginImage;
  readonly pool: BufferPool;
}

const RAW_NAME = imageRef('raw');

/**
 * An image that requires conversion occupies temporary space for its file and for the data of its raw image, until this
 * function returns. A failed conversion is reported in the result.
 * @throws ScanError SCAN_BACKING_FILE; the errors of `Origin.open` and `digestImage`
 */
export async function readChunks(deps: ReadChunksDeps, source: ScanSource, options: ReadOptions): Promise<ReadImage> {
  const { compute, converter } = deps;
  const { image } = source;
  const { signal } = options;
  const opened = await openStream(compute, source, { signal });
  const input = metered(opened.bytes, options);
  const { head, bytes } = await peek(input, converter.headBytes);
  if (isOverlay(head)) {
    await input.return();
    const advice = 'Flatten it as a shelve does, with "qemu-img convert -O qcow2", and scan the result';
    throw new ScanError('SCAN_BACKING_FILE', `${image.name} has a backing file, so it is not a whole disk. ${advice}`);
  }
  const stream = { ...opened, bytes };
  await using cleanUp = new AsyncDisposableStack();
  let isTruncated = false;
  let format: string;
  let directory: TemporaryDirectory | undefined;
  try {
    format = converter.inspect(head, image.format);
    isTruncated = await isTruncatedQcow2(head, image.imageBytes, source.origin.pathOf?.(image));
    if (format !== 'raw' && !reusesChunks(head, format, image.imageBytes)) {
      directory = cleanUp.use(await createTemporaryDirectory(deps.temporaryRoot));
      await directory.reserve(image.imageBytes);
    }
  } catch (error) {
    const file = await digest(compute, stream, { signal });
    return { file, converted: undefined, conversionProblem: messageOf(error), isTruncated };
  }
  const isRawImage = format === 'raw' && options.isBase;
  if (format === 'raw' && !isRawImage && !reusesChunks(head, format, image.imageBytes))
    return { ...(await digestBothWays(compute, stream, { signal })), isTruncated };
  if (!directory)
    return { file: await digest(compute, stream, { signal, isRawImage }), converted: undefined, isTruncated };

  const rawPath = join(directory.path, RAW_NAME);
  const path = join(directory.path, 'image');
  const file = await digest(compute, { ...stream, bytes: savedTo(path, stream) }, { signal });
  try {
    options.onConvert();
    const limits = { sourceBytes: bytesOf(file), reserve: (needed: number) => directory.reserve(needed), signal };
    await converter.convert({ path, format }, rawPath, limits);
    return { file, converted: await digestRawImage(deps, directory.path, { signal }), isTruncated };
  } catch (error) {
    signal.throwIfAborted();
    return { file, converted: undefined, conversionProblem: messageOf(error), isTruncated };
  }
}

/** Bytes 8 to 15 of a qcow2 header are the offset of the backing file's name, or zero. */
function isOverlay(head: Buffer): boolean {
  return findFormats(head).includes('qcow2') && !isZero(head.subarray(8, 16));
}

/**
 * Whether the raw image consists of the file's own chunks. Most Glance stores cannot seek, so unlike the seeder, this
 * judges a qcow2 file by its first tables.
 */
function reusesChunks(head: Buffer, format: string, imageBytes: number): boolean {
  if (chooseChunker(head, imageBytes).name !== fixed64k.name) return false;
  return format === 'raw' || (format === 'qcow2' && hasUncompressedClusters(head, imageBytes));
}

async function openStream(compute: Compute, { origin, image }: ScanSource, { signal }: Abortable): Promise<Stream> {
  const pool = compute.blocks.openPool();
  return { image, pool, ...(await openSparse(origin, image, { signal, pool })) };
}

async function digest(
  compute: Compute,
  { image: { ref, imageBytes }, bytes, pool }: Stream,
  options: Abortable & { readonly isRawImage?: boolean },
): Promise<ChunkKeys> {
  const batches: ChunkKeys[] = [];
  await digestImage(
    { compute },
    { ref, imageBytes, bytes, pool },
    (batch) => void batches.push(keysOf(batch)),
    options,
  );
  return unionOf(batches);
}

/** A raw file without a known disk signature has content-defined chunks, but its raw image has fixed ones. */
async function digestBothWays(compute: Compute, stream: Stream, options: Abortable): Promise<ImageChunks> {
  const chunker = createChunker(fixed64k);
  const batches: ChunkKeys[] = [];
  const add = async (chunks: readonly Uint8Array[]): Promise<void> =>
    void batches.push(keysOf({ chunks, digests: await compute.digests(chunks) }));
  async function* passOn(): AsyncGenerator<Uint8Array, void, undefined> {
    // A buffer can be reused once it has been yielded, so it is hashed while the previous one is being chunked.
    let previous: Promise<Uint8Array> | undefined;
    for await (const buffer of stream.bytes) {
      const hashed = add(chunker.push(buffer)).then(() => buffer);
      hashed.catch(() => {}); // awaited in the next round, unless the read fails first
      if (previous) yield await previous;
      previous = hashed;
    }
    if (previous) yield await previous;
    await add(chunker.end());
  }
  const file = await digest(compute, { ...stream, bytes: passOn() }, options);
  return { file, converted: unionOf(batches) };
}

async function digestRawImage(deps: ReadChunksDeps, directory: string, { signal }: Abortable): Promise<ChunkKeys> {
  const origin = deps.openDirectory(directory);
  try {
    const image = await origin.describe(RAW_NAME, { signal });
    const stream = await openStream(deps.compute, { origin, image }, { signal });
    return await digest(deps.compute, stream, { signal, isRawImage: true });
  } finally {
    await origin.close();
  }
}

async function* metered(
  source: AsyncIterable<Uint8Array>,
  { limit, onRead, signal }: ReadOptions,
): AsyncGenerator<Uint8Array, void, undefined> {
  let readBytes = 0;
  for await (const buffer of source) {
    for (let left = buffer.length; left > 0;) {
      const slice = limit.slice(left);
      await limit.take(slice, { signal });
      left -= slice;
    }
    readBytes += buffer.length;
    onRead(readBytes);
    yield buffer;
  }
}

/** Returns a copy of up to `length` leading bytes, and a stream that still begins with them. */
async function peek(
  source: AsyncGenerator<Uint8Array, void, undefined>,
  length: number,
): Promise<{ readonly head: Buffer; readonly bytes: AsyncIterable<Uint8Array> }> {
  const first: Uint8Array[] = [];
  let firstBytes = 0;
  while (firstBytes < length) {
    const { done, value } = await source.next();
    if (done) break;
    first.push(value);
    firstBytes += value.length;
  }
  async function* all(): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      yield* first;
      yield* source;
    } finally {
      await source.return();
    }
  }
  return { head: Buffer.concat(first, Math.min(length, firstBytes)), bytes: all() };
}

/** Forwards the stream, and also writes it to a new sparse file. */
async function* savedTo(path: string, { image, bytes, skipped }: Stream): AsyncGenerator<Uint8Array, void, undefined> {
  await using file = await open(path, 'wx', 0o600);
  await file.truncate(image.imageBytes);
  const holes = [...skipped];
  let streamedBytes = 0;
  let skippedBytes = 0;
  for await (const buffer of bytes) {
    let at = isZero(buffer) ? buffer.length : 0;
    while (at < buffer.length) {
      const position = streamedBytes + skippedBytes + at;
      at += (await file.write(buffer, at, buffer.length - at, position)).bytesWritten;
    }
    streamedBytes += buffer.length;
    if (holes[0] && streamedBytes >= holes[0].afterBytes) skippedBytes += holes.shift()?.length ?? 0;
    yield buffer;
  }
}
