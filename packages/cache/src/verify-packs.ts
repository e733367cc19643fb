import { join } from 'node:path';
import {
  addChunk,
  chunkDigest,
  chunkLength,
  chunkOffset,
  chunksOf,
  createChunkSet,
  digestEquals,
  digestOf,
  isEmpty,
  limits,
  maskedBytes,
  pieceChunks,
  pieceMask,
  popCount,
  packBytes,
} from '@quarry/content';
import type { ChunkLocation, ChunkSet, PackDescriptor, VerifyProgress, VerifyReport, PackId } from '@quarry/content';
import { codesOf } from '@quarry/runtime';
import type { PackLifecycle } from './pack-lifecycle.ts';
import type { PackMarks } from './pack-marks.ts';
import type { PackReader } from './pack-reader.ts';
import type { KnownPack } from './known-pack.ts';
import { maskRuns } from './present-chunks.ts';
import type { ChunkRun } from './pack-source.ts';
import { descriptorFile, listPackFiles, packFile, fileBytes, namesIn } from './cache-directory.ts';

const RESOURCE_EXHAUSTION_CODES = new Set(['EMFILE', 'ENFILE', 'ENOMEM']);

export interface VerifyPacksDeps {
  readonly reader: PackReader;
  readonly marks: PackMarks;
  readonly lifecycle: PackLifecycle;
}

export interface VerifyPacksOptions {
  readonly totalBytes: number;
  /** Called between pieces. Can throw to cancel the verification. */
  readonly check: () => void;
  readonly onProgress?: ((progress: VerifyProgress) => void) | undefined;
}

/**
 * Reads and hashes every chunk of the given packs, one piece (up to 4 MiB) at a time. Corrupt and unreadable chunks are
 * dropped after each pack, so that an interruption does not lose the results so far.
 */
export async function verifyPacks(
  deps: VerifyPacksDeps,
  packs: readonly KnownPack[],
  options: VerifyPacksOptions,
): Promise<Omit<VerifyReport, 'strayFiles'>> {
  let buffer = new Uint8Array(0);
  const badChunks: ChunkLocation[] = [];
  let checkedPacks = 0;
  let checkedChunks = 0;
  let checkedBytes = 0;

  const isGood = (descriptor: PackDescriptor, chunk: number, bytes: Uint8Array): boolean =>
    digestEquals(digestOf(bytes), chunkDigest(descriptor, chunk));
  const readOne = async (pack: KnownPack, descriptor: PackDescriptor, chunk: number): Promise<boolean> => {
    const bytes = buffer.subarray(0, chunkLength(descriptor, chunk));
    const run = { first: chunk, count: 1 };
    const bytesRead = await deps.reader.readRaw(pack, descriptor, run, bytes).catch(countAsUnread);
    return bytesRead === bytes.length && isGood(descriptor, chunk, bytes);
  };
  /** Returns the corrupt or unreadable chunks of a run. */
  const verifyRun = async (pack: KnownPack, descriptor: PackDescriptor, run: ChunkRun): Promise<number[]> => {
    const start = chunkOffset(descriptor, run.first);
    const bytes = buffer.subarray(0, chunkOffset(descriptor, run.first + run.count) - start);
    const bytesRead = await deps.reader.readRaw(pack, descriptor, run, bytes).catch(countAsUnread);
    const isWhole = bytesRead === bytes.length;
    const bad: number[] = [];
    for (let chunk = run.first; chunk < run.first + run.count; chunk += 1) {
      const from = chunkOffset(descriptor, chunk) - start;
      const hasPassed = isWhole
        ? isGood(descriptor, chunk, bytes.subarray(from, from + chunkLength(descriptor, chunk)))
        : await readOne(pack, descriptor, chunk);
      if (!hasPassed) bad.push(chunk);
    }
    return bad;
  };
  const verifyPiece = async (
    pack: KnownPack,
    descriptor: PackDescriptor,
    piece: number,
    bad: ChunkSet,
  ): Promise<void> => {
    for (;;) {
      const { lossCount, present } = pack.presence;
      const mask = pieceMask(present, piece, descriptor.chunksPerPiece);
      const found: number[] = [];
      for (const run of maskRuns(pieceChunks(descriptor, piece).first, mask))
        found.push(...(await verifyRun(pack, descriptor, run)));
      // Retry if chunks were dropped during the read, because it may have read a hole instead of their data.
      if (pack.presence.lossCount !== lossCount) continue;
      for (const chunk of found) addChunk(bad, chunk);
      if (mask === 0) return;
      checkedChunks += popCount(mask);
      checkedBytes += maskedBytes(descriptor, piece, mask);
      options.onProgress?.({ checkedBytes, totalBytes: Math.max(options.totalBytes, checkedBytes) });
      return;
    }
  };
  const verifyPack = async (pack: KnownPack): Promise<void> => {
    const bad = createChunkSet(pack.chunkCount);
    const descriptor = await deps.lifecycle.descriptorOf(pack);
    if (!descriptor) {
      // The chunks cannot be verified without the descriptor's digests, so the pack has been removed and they all count
      // as bad.
      for (const chunk of chunksOf(pack.presence.present)) badChunks.push({ pack: pack.id, chunk });
      return;
    }
    const bufferBytes = Math.min(limits.maxPieceBytes, packBytes(descriptor));
    if (buffer.length < bufferBytes) buffer = new Uint8Array(bufferBytes);
    for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
      options.check();
      await verifyPiece(pack, descriptor, piece, bad);
    }
    if (isEmpty(bad)) return;
    for (const chunk of chunksOf(bad)) badChunks.push({ pack: pack.id, chunk });
    await deps.marks.dropDamaged(pack, descriptor, bad);
  };

  for (const pack of packs) {
    options.check();
    if (pack.isRemoved || pack.isHidden) continue;
    checkedPacks += 1;
    await deps.lifecycle.using(pack, () => verifyPack(pack));
  }
  return { packs: checkedPacks, checkedChunks, checkedBytes, badChunks };
}

/**
 * Treats a read error, such as a bad sector, as a bad chunk. Running out of file descriptors or memory says nothing
 * about the chunk, so those errors are rethrown.
 */
function countAsUnread(error: unknown): number {
  if (codesOf(error).some((code) => RESOURCE_EXHAUSTION_CODES.has(code))) throw error;
  return 0;
}

export interface StrayFile {
  readonly path: string;
  /** The pack ID in the file's name, if any. The file stops being stray if that pack is added to the cache. */
  readonly pack: PackId | undefined;
}

export interface StrayFileUses {
  readonly isPack: (id: PackId) => boolean;
  readonly isStage: (path: string) => boolean;
  /** Runs `work` while the pack is blocked from being added. Skips `work` if the pack exists. */
  readonly whileUnknown: (id: PackId, work: () => Promise<void>) => Promise<void>;
}

/** Returns the files under `packs` and `stages` that belong to neither a pack nor an open stage, sorted by path. */
export async function findStrayFiles(
  directory: { readonly packs: string; readonly stages: string },
  uses: StrayFileUses,
): Promise<StrayFile[]> {
  const { packs, stages } = directory;
  const names = await listPackFiles(packs);
  const staged = (await namesIn(stages)).map((name) => join(stages, name));
  // Check which files are in use only after listing the directories, because packs may have been added during the
  // listing.
  const strays: StrayFile[] = [
    ...[...names.packs].map((pack) => ({ path: packFile(packs, pack), pack })),
    ...[...names.descriptors].map((pack) => ({ path: descriptorFile(packs, pack), pack })),
  ].filter(({ pack }) => !uses.isPack(pack));
  for (const path of [...names.others, ...staged]) if (!uses.isStage(path)) strays.push({ path, pack: undefined });
  // Confirm each candidate while its pack is blocked from being added.
  const found: StrayFile[] = [];
  for (const stray of strays) {
    const addIfExists = async (): Promise<void> => {
      if ((await fileBytes(stray.path)) !== undefined) found.push(stray);
    };
    if (stray.pack === undefined) await addIfExists();
    else await uses.whileUnknown(stray.pack, addIfExists);
  }
  return found.sort((a, b) => (a.path < b.path ? -1 : 1));
}
