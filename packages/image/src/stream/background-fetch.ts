import { verifyPiece } from '@quarry/content';
import type { BytesBySource, ChunkSet, Origin, OriginImage, PackId, PieceSource, VerifiedPiece } from '@quarry/content';
import { fetchChunks, lastResortOf, prepareFetch, stillWanted } from '../fetch/fetch-chunks.ts';
import type { FoundManifest } from '../fetch/find-image.ts';
import { ImageError } from '../image-error.ts';
import { addStepNeeds } from '../image-layout.ts';
import type { ImageStep, StepPart } from '../image-steps.ts';
import { imageDefaults } from '../options.ts';
import type { StreamDeps, StreamOptions } from './stream-image.ts';

/** Less than this does not count as progress, so that a peer that sends single bytes cannot keep a reader waiting. */
const MOVE_BYTES = 16 * 1024;

/** Fetches the missing chunks of a stream while its reader takes those that are here. All work ends with the signal. */
export class BackgroundFetch {
  readonly #deps: StreamDeps;
  readonly #options: StreamOptions & { readonly signal: AbortSignal };
  readonly #tasks = new Set<Promise<unknown>>();
  #fetched: BytesBySource = { local: 0, peer: 0, seeder: 0, origin: 0 };
  #rescuedBytes = 0;
  #receivedBytes = 0;
  #movedAtMs: number;
  #isHurrying = false;
  /** How often other hosts have received parts of the image, within `spreadMs` after the last progress here. */
  spreads = 0;
  lastResort: PieceSource | undefined;

  constructor(deps: StreamDeps, options: StreamOptions & { readonly signal: AbortSignal }) {
    this.#deps = deps;
    this.#options = options;
    this.#movedAtMs = deps.clock.now();
  }

  /** Grows as data arrives, also of incomplete pieces. */
  get moves(): number {
    return Math.floor(this.#receivedBytes / MOVE_BYTES);
  }

  get bytesBySource(): BytesBySource {
    return { ...this.#fetched, origin: this.#fetched.origin + this.#rescuedBytes };
  }

  /** Resolves when the fetch has begun. Later errors go to `onError`. */
  async start(found: Pick<FoundManifest, 'record' | 'manifest'>, onError: (error: unknown) => void): Promise<void> {
    const { source, signal, onProgress } = this.#options;
    const deps = { ...this.#deps, origin: source?.origin };
    const parts = { ...(await prepareFetch(deps, found, this.#options)), described: source?.described };
    this.lastResort = lastResortOf(deps, parts);
    const fetching = fetchChunks(deps, parts, {
      signal,
      label: found.record.ref,
      onProgress: ({ bytesBySource }) => {
        this.#fetched = bytesBySource;
        onProgress?.();
      },
      onBytes: (bytes) => {
        const before = this.moves;
        this.#receivedBytes += bytes;
        if (this.moves === before) return;
        this.#movedAtMs = deps.clock.now();
        onProgress?.();
      },
      onSpread: () => {
        if (deps.clock.now() - this.#movedAtMs > imageDefaults.spreadMs) return;
        this.spreads += 1;
        onProgress?.();
      },
    });
    this.#track(fetching.catch(onError));
  }

  /** Requests these steps in a fetch of their own: the swarm serves the fetch first that lacks the least. */
  hurry(steps: readonly ImageStep[]): void {
    const needs = new Map<PackId, ChunkSet>();
    for (const step of steps) addStepNeeds(needs, step);
    const all = Array.from(needs, ([pack, chunks]) => ({ pack, chunks }));
    const wants = stillWanted(this.#deps.store, all);
    if (this.#isHurrying || wants.length === 0) return;
    this.#isHurrying = true;
    const fetching = this.#deps.swarm.fetch(wants, { signal: this.#options.signal, lastResort: this.lastResort });
    this.#track(fetching.finally(() => (this.#isHurrying = false))); // the main fetch reports errors
  }

  /** Reads a step from the origin. It is also stored, but a full disk is no reason to stop. */
  async rescue(origin: Origin, image: OriginImage, step: ImageStep): Promise<Uint8Array> {
    const bytes = new Uint8Array(step.length);
    const pieces = await readFromOrigin(origin, image, step, bytes, { signal: this.#options.signal });
    this.#rescuedBytes += step.length;
    for (const piece of pieces) this.#track(this.#deps.store.writePiece(piece));
    return bytes;
  }

  async settled(): Promise<void> {
    await Promise.allSettled(this.#tasks);
  }

  #track(task: Promise<unknown>): void {
    this.#tasks.add(task);
    task.finally(() => this.#tasks.delete(task)).catch(() => {});
  }
}

/**
 * Reads a step from the image at its origin into `into` (exactly step.length bytes) and checks each chunk. Returns the
 * parts of `into` as pieces, which a store may keep. @throws ImageError IMAGE_ORIGIN_DIFFERS, and the origin's errors
 */
async function readFromOrigin(
  origin: Origin,
  image: OriginImage,
  step: ImageStep,
  into: Uint8Array,
  options: { readonly signal: AbortSignal },
): Promise<readonly VerifiedPiece[]> {
  let at = 0;
  for await (const buffer of origin.open(image, { offset: step.offset, length: step.length, ...options })) {
    if (at + buffer.length > step.length) throw differs(origin, image, step, 'the origin sent too many bytes');
    into.set(buffer, at);
    at += buffer.length;
  }
  if (at !== step.length) throw differs(origin, image, step, `the origin sent ${at} bytes instead of ${step.length}`);
  try {
    return step.parts.flatMap((part) => piecesOf(part, into.subarray(part.at, part.at + part.length)));
  } catch (cause) {
    throw differs(origin, image, step, 'the bytes differ', cause);
  }
}

function piecesOf(part: StepPart, bytes: Uint8Array): VerifiedPiece[] {
  const { descriptor, firstChunk, count } = part;
  const { chunksPerPiece, offsets } = descriptor;
  const start = offsets[firstChunk] ?? 0;
  const pieces: VerifiedPiece[] = [];
  for (let chunk = firstChunk; chunk < firstChunk + count; ) {
    const piece = Math.floor(chunk / chunksPerPiece);
    const end = Math.min(firstChunk + count, (piece + 1) * chunksPerPiece);
    const mask = ((1 << (end - chunk)) - 1) << (chunk - piece * chunksPerPiece);
    const inPiece = bytes.subarray((offsets[chunk] ?? 0) - start, (offsets[end] ?? 0) - start);
    pieces.push(verifyPiece(descriptor, piece, mask, inPiece));
    chunk = end;
  }
  return pieces;
}

function differs(
  origin: Origin,
  image: OriginImage,
  { offset, length }: ImageStep,
  how: string,
  cause?: unknown,
): ImageError {
  const message = `image ${image.ref} in its origin (${origin.kind}) does not match its manifest at byte ${offset}: ${how}`;
  return new ImageError('IMAGE_ORIGIN_DIFFERS', message, { details: { ref: image.ref, offset, length }, cause });
}
