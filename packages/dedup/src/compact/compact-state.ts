/**
 * What a run leaves for the next one: how far each file is done, and the index. The file has the length of a header in
 * four bytes, that header as JSON, and the index's entries. It has only hints, so its loss costs only time.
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
  /** The number of whole blocks. A shorter one at the end is never shared. */
  readonly blocks: number;
  doneBlocks: number;
}

export interface CompactState {
  /** By id. The oldest file comes first. */
  readonly files: ReadonlyMap<number, TrackedFile>;
  readonly index: BlockIndex;
  /** Whether the saved state is damaged, or has digests of files that no longer exist. */
  readonly isOutdated: boolean;
}

/** Enough for the sample of 60 TiB, and for 500 GiB of blocks that several files have. */
const MAX_INDEX_BYTES = 192 * 2 ** 20;
/** A smaller index has this many entries for each block, so that few sets overflow. */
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
 * Combines the files that exist now, the oldest first, with the state at `path`. A state that is missing, damaged or
 * another user's counts as empty.
 * @throws Error with the `code` of the system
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
 * XFS writes its log in order. So after a crash, a state on the same file system never counts a lost change as done.
 * @throws Error with the `code` of the system. The old state stays then.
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
    await rm(`${path}.new`, { force: true }); // it may have taken the last free space
    throw error;
  }
}

/** Undefined if the header is damaged. */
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
