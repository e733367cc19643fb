/**
 * Deduplicates the files that are not yet fully compacted, one window of consecutive blocks at a time. Each block is
 * read once, and causes at most two reads of candidate blocks in other files.
 */
import { errorCode, messageOf, type Abortable, type RateLimit } from '@quarry/runtime';
import type { Progressing } from '../progress.ts';
import { ZEROS } from '../short-digest.ts';
import { BLOCK_BYTES, CALL_BLOCKS, type Block, type BlockFiles, type BlockPosition } from './block-files.ts';
import { kinds, type Place } from './block-index.ts';
import { CompactError } from './compact-error.ts';
import type { CompactState, TrackedFile } from './compact-state.ts';
import { findDerivedFile, guessSources, planWindow, WINDOW_BLOCKS } from './plan-window.ts';
import type { Plan, Run, Source } from './plan-window.ts';

export interface CompactDeps {
  readonly disk: BlockFiles;
  /** Limits the read rate. */
  readonly limit: Pick<RateLimit, 'take'>;
  readonly save: () => Promise<void>;
}

export interface FileFailure {
  readonly name: string;
  readonly message: string;
}

export interface CompactCounts {
  /** Number of files that this run has finished. */
  compactedFiles: number;
  readBytes: number;
  /** Space that sharing is expected to free. `freedBytes` is the space that it actually freed. */
  duplicateBytes: number;
  freedBytes: number;
  /** Names of files that were skipped because they are being written. */
  readonly busyFiles: string[];
  readonly failures: FileFailure[];
}

/**
 * The state is saved each time the run has read this many times the size of the index. This bounds both the cost of
 * saving and the work lost if the process is killed.
 */
const READS_PER_SAVE = 200;
/**
 * If a plan leaves more than this fraction of a window unshared to limit fragmentation, a second plan is tried at the
 * cost of extra reads.
 */
const MAX_DROPPED_FRACTION = 1 / 16;

/**
 * Compacts the files and updates `state`. A file that fails is left for the next run. If the signal is aborted,
 * resolves to the counts so far.
 * @throws CompactError; Error ENOSPC or EDQUOT; errors from `save`
 */
export async function compactFiles(
  deps: CompactDeps,
  state: CompactState,
  { signal, onProgress }: Abortable & Progressing,
): Promise<CompactCounts> {
  const compactor = new Compactor(deps, state, signal);
  const { counts } = compactor;
  const pending = [...state.files.values()].filter(({ doneBlocks, blocks }) => doneBlocks < blocks);
  const totalBytes = pending.reduce((sum, { doneBlocks, blocks }) => sum + (blocks - doneBlocks) * BLOCK_BYTES, 0);
  let doneBytes = 0;
  let savedAtReadBytes = 0;
  let isSaved = !state.isOutdated;
  if (totalBytes > 0) onProgress?.({ step: 'compacting', doneBytes, totalBytes });
  for (const file of pending) {
    while (file.doneBlocks < file.blocks && compactor.isUsable(file.id) && !signal.aborted) {
      const count = Math.min(WINDOW_BLOCKS, file.blocks - file.doneBlocks);
      if (!(await compactor.tryWindow({ file: file.id, block: file.doneBlocks, count }))) continue;
      file.doneBlocks += count;
      doneBytes += count * BLOCK_BYTES;
      onProgress?.({ step: 'compacting', doneBytes, totalBytes });
      isSaved = false;
      if (counts.readBytes - savedAtReadBytes <= READS_PER_SAVE * state.index.usedBytes) continue;
      await deps.save();
      isSaved = true;
      savedAtReadBytes = counts.readBytes;
    }
    if (file.doneBlocks === file.blocks) counts.compactedFiles += 1;
    doneBytes += (file.blocks - file.doneBlocks) * BLOCK_BYTES;
  }
  if (!isSaved) await deps.save();
  return counts;
}

class Compactor {
  readonly counts: CompactCounts = {
    compactedFiles: 0,
    readBytes: 0,
    duplicateBytes: 0,
    freedBytes: 0,
    busyFiles: [],
    failures: [],
  };
  readonly #deps: CompactDeps;
  readonly #state: CompactState;
  readonly #signal: AbortSignal;
  readonly #failed = new Set<number>();

  constructor(deps: CompactDeps, state: CompactState, signal: AbortSignal) {
    this.#deps = deps;
    this.#state = state;
    this.#signal = signal;
  }

  isUsable(file: number): boolean {
    return !this.#failed.has(file);
  }

  /**
   * Deduplicates one window. Resolves to false if the signal was aborted, or if the target file or a source file
   * failed.
   */
  async tryWindow(window: Run): Promise<boolean> {
    const { index } = this.#state;
    const blocks = await this.#read(window);
    if (!blocks) return false;
    const plan = await this.#plan(window, blocks);
    if (!plan) return false;
    for (const { at, source, count, gainBytes } of plan.shares) {
      if (!(await this.#share(source, { file: window.file, block: window.block + at, count }))) return false;
      this.counts.duplicateBytes += gainBytes;
    }
    for (const [at, { digest }] of blocks.entries()) {
      const match = plan.matches[at];
      if (match === 'hole') continue;
      if (match) index.add(digest, match, kinds.shared);
      index.add(digest, { file: window.file, block: window.block + at }, match ? kinds.fallback : kinds.single);
    }
    return true;
  }

  async #plan(window: Run, blocks: readonly Block[]): Promise<Plan | undefined> {
    const isSource = (file: number): boolean => file !== window.file && this.isUsable(file);
    const hits = blocks.map(({ digest }) => (digest === ZEROS ? undefined : this.#state.index.find(digest, isSource)));
    const sources = await this.#readSources(guessSources(blocks, hits));
    if (!sources) return undefined;
    const plan = planWindow(blocks, sources);
    const derived = plan.droppedBlocks > MAX_DROPPED_FRACTION * blocks.length ? findDerivedFile(hits) : undefined;
    if (derived === undefined) return plan;

    const ownHits = hits.map((hit) => (hit?.file === derived ? hit : undefined));
    const unread = blocks.map((block, at) => (ownHits[at] ? { ...block, digest: ZEROS } : block));
    const rest = await this.#readSources(guessSources(unread, ownHits));
    if (!rest) return undefined;
    const ofDerived = [...sources.filter(({ file }) => file === derived), ...rest].sort((a, b) => a.block - b.block);
    const other = planWindow(blocks, [...ofDerived, ...sources]);
    return other.chosenBlocks > plan.chosenBlocks ? other : plan;
  }

  async #readSources(runs: readonly Run[]): Promise<Source[] | undefined> {
    const sources: Source[] = [];
    for (const run of runs) {
      const read = await this.#read(run);
      if (!read) return undefined;
      sources.push(...read.map((each, at) => ({ file: run.file, block: run.block + at, ...each })));
    }
    return sources;
  }

  /** Reads a run of blocks, stopping at the end of the file. Returns undefined if the read fails. */
  async #read({ file, block: first, count }: Run): Promise<Block[] | undefined> {
    const options = { signal: this.#signal };
    const end = Math.min(first + count, this.#fileOf(file).blocks);
    const blocks: Block[] = [];
    try {
      for (let block = first; block < end; block += CALL_BLOCKS) {
        const from = this.#positionOf({ file, block });
        const read = await this.#deps.disk.read(from, Math.min(CALL_BLOCKS, end - block), options);
        const bytes = read.filter(({ address }) => address !== undefined).length * BLOCK_BYTES;
        blocks.push(...read);
        this.counts.readBytes += bytes;
        await this.#deps.limit.take(bytes, options);
      }
      return blocks;
    } catch (error) {
      this.#noteFailure(file, error);
      return undefined;
    }
  }

  async #share(source: Place | 'hole', target: Run): Promise<boolean> {
    const from = source === 'hole' ? undefined : this.#positionOf(source);
    const options = { signal: this.#signal };
    try {
      this.counts.freedBytes += await this.#deps.disk.share(from, this.#positionOf(target), target.count, options);
      return true;
    } catch (error) {
      // The error does not identify which of the two files failed, so probe the source with a read.
      const isSourceReadable = source === 'hole' || (await this.#read({ ...source, count: 1 })) !== undefined;
      if (isSourceReadable) this.#noteFailure(target.file, error);
      return false;
    }
  }

  /** Marks a file as failed. Rethrows errors that would affect every other file too. */
  #noteFailure(file: number, error: unknown): void {
    if (this.#signal.aborted) return;
    if (error instanceof CompactError || isDiskFull(error)) throw error;
    const { name } = this.#fileOf(file);
    this.#failed.add(file);
    if (errorCode(error) === 'EBUSY') this.counts.busyFiles.push(name);
    else if (errorCode(error) !== 'ENOENT') this.counts.failures.push({ name, message: messageOf(error) });
  }

  #positionOf({ file, block }: Place): BlockPosition {
    const { name, stamp } = this.#fileOf(file);
    return { name, stamp, block };
  }

  #fileOf(id: number): TrackedFile {
    return this.#state.files.get(id) as TrackedFile;
  }
}

export function isDiskFull(error: unknown): boolean {
  return errorCode(error) === 'ENOSPC' || errorCode(error) === 'EDQUOT';
}
