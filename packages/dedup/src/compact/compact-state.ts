/**
 * The state that persists between runs: each file's progress, and the block index. The state file consists of a 4-byte
 * header length, a JSON header, and the index entries. It contains only hints, so losing it costs only time.
 */
import { open, rm, type FileHandle } from 'node:fs/promises';
import { errorCode, replaceFile } from '@quarry/runtime';
import * as v from 'valibot';
import { BLOCK_BYTES, type FileVersion } from './block-files.ts';
import { BlockIndex, ENTRY_BYTES } from './block-index.ts';

export interface ListedFile extends FileVersion {
  readonly bytes: number;
}

export interface TrackedFile extends FileVersion {
  /** See `Place.file`. */
  readonly id: number;
  /** Number of complete blocks. A partial block at the end of the file is never shared. */
  readonly blocks: number;
  doneBlocks: number;
}

export interface CompactState {
  /** Keyed by file ID, oldest file first. */
  readonly files: ReadonlyMap<number, TrackedFile>;
  readonly index: BlockIndex;
  /** Whether the saved state is corrupt, or contains digests of files that no longer exist. */
  readonly isOutdated: boolean;
}

/** Large enough for the sampled digests of 60 TiB, plus 500 GiB of blocks that occur in several files. */
const MAX_INDEX_BYTES = 192 * 2 ** 20;
/** The index is sized at this many entries per block, up to `MAX_INDEX_BYTES`, so that few sets overflow. */
const ENTRIES_PER_BLOCK = 4;
const LENGTH_BYTES = 4;
const READ_BYTES = 2 ** 20;

const count = v.pipe(v.number(), v.integer(), v.minValue(0));
const header = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ version: v.literal(1), files: v.array(v.object({ stamp: v.string(), id: count, doneBlocks: count })) }),
);

/**
 * Merges the current file list, which must be sorted oldest first, with the state saved at `path`. A state file that is
 * missing, corrupt or owned by another user is treated as empty.
 * @throws system errors with their `code`
 */
export async function loadState(
  path: string,
  listed: readonly ListedFile[],
  maxIndexBytes = MAX_INDEX_BYTES,
): Promise<CompactState> {
  await using file = await open(path).catch((error: unknown) => {
    if (errorCode(error) !== 'ENOENT' && errorCode(error) !== 'EACCES') throw error;
    return undefined;
  });
  const saved = file ? await readHeader(file) : [];
  const byStamp = new Map(saved?.map((each) => [each.stamp, each]));
  let lastId = byStamp.values().reduce((max, { id }) => Math.max(max, id), 0);
  const files = new Map<number, TrackedFile>();
  for (const { name, stamp, bytes } of listed) {
    const { id = lastId + 1, doneBlocks = 0 } = byStamp.get(stamp) ?? {};
    lastId = Math.max(lastId, id);
    files.set(id, { name, stamp, id, blocks: Math.floor(bytes / BLOCK_BYTES), doneBlocks });
  }
  const allBlocks = files.values().reduce((sum, { blocks }) => sum + blocks, 0);
  const index = new BlockIndex(Math.min(maxIndexBytes / ENTRY_BYTES, ENTRIES_PER_BLOCK * allBlocks));
  if (file && saved) for await (const batch of readRest(file)) index.addBatch(batch, (id) => files.has(id));
  return { files, index, isOutdated: !saved?.every(({ id }) => files.has(id)) };
}

/**
 * Saves the state. The images need no sync first: they are on the same XFS file system, which writes its journal in
 * order, so the state file cannot survive a crash that loses the sharing it records.
 * @throws system errors with their `code`, in which case the previous state file is retained
 */
export async function saveState(path: string, { files, index }: CompactState): Promise<void> {
  const saved = Array.from(files.values(), ({ stamp, id, doneBlocks }) => ({ stamp, id, doneBlocks }));
  const json = Buffer.from(JSON.stringify({ version: 1, files: saved }));
  const length = Buffer.alloc(LENGTH_BYTES);
  length.writeUInt32LE(json.length);
  function* parts(): Generator<Uint8Array> {
    yield* [length, json];
    yield* index.batches();
  }
  try {
    await replaceFile(path, parts());
  } catch (error) {
    await rm(`${path}.new`, { force: true }); // the partial file may have filled the disk
    throw error;
  }
}

/** Returns undefined if the header is corrupt. */
async function readHeader(file: FileHandle): Promise<v.InferOutput<typeof header>['files'] | undefined> {
  const length = (await file.read(Buffer.alloc(LENGTH_BYTES))).buffer.readUInt32LE();
  if (length > (await file.stat()).size) return undefined;
  const parsed = v.safeParse(header, (await file.read(Buffer.alloc(length))).buffer.toString());
  return parsed.success ? parsed.output.files : undefined;
}

async function* readRest(file: FileHandle): AsyncGenerator<Uint8Array> {
  const buffer = new Uint8Array(READ_BYTES);
  for (;;) {
    const { bytesRead } = await file.read(buffer);
    if (bytesRead === 0) return;
    yield buffer.subarray(0, bytesRead);
  }
}
