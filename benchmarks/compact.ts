// Measures how much memory `quarry compact` needs for a large Glance store, and how much duplicate data it finds. The
// digests are synthetic.
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { formatBytes } from '@quarry/runtime';
import { BLOCK_BYTES } from '../packages/dedup/src/compact/block-files.ts';
import { compactFiles } from '../packages/dedup/src/compact/compact-files.ts';
import { loadState, saveState } from '../packages/dedup/src/compact/compact-state.ts';
import { keepHeapSmall } from '../packages/dedup/src/compact/keep-heap-small.ts';
import { createSyntheticStore } from './synthetic-store.ts';
import { alignColumns, type Bench } from './bench.ts';

const BASES = 20;
/** The real command saves its state far more often, but doing so here would dominate the run time. */
const SAVE_EVERY = 30;

export const compact: Bench = {
  about: 'memory use and index size of "quarry compact" for many large snapshots, excluding their data',
  parts: [],
  sizeBytes: 20 * 2 ** 30,
  async run({ directory, sizeBytes, count = 300, signal, notify }) {
    keepHeapSmall();
    const store = createSyntheticStore({ blocksPerFile: Math.floor(sizeBytes / BLOCK_BYTES), bases: BASES });
    const files = store.list(count);
    const path = join(directory, 'index');
    const state = await loadState(path, files);
    const peakOf = (): number => process.resourceUsage().maxRSS * 1024;
    let saves = 0;
    const save = async (): Promise<void> => {
      saves += 1;
      if (saves % SAVE_EVERY !== 0) return;
      await saveState(path, state);
      const done = [...state.files.values()].filter(({ blocks, doneBlocks }) => doneBlocks === blocks).length;
      notify(`${done} of ${count} snapshots, peak memory ${formatBytes(peakOf())}`);
    };
    const limit = { take: () => undefined };
    const { freedBytes, readBytes } = await compactFiles({ disk: store.disk, limit, save }, state, { signal });
    signal.throwIfAborted();
    await saveState(path, state);
    const peakBytes = peakOf();
    const indexBytes = (await stat(path)).size;
    const duplicateBytes = store.countDuplicateBytes(files);
    const rows = [
      [`${count} snapshots of ${BASES} base images`, formatBytes(count * sizeBytes)],
      ['duplicate blocks', formatBytes(duplicateBytes)],
      ['freed', formatBytes(freedBytes)],
      ['read', formatBytes(readBytes)],
      ['index', formatBytes(indexBytes)],
      ['peak memory, excluding the worker', formatBytes(peakBytes)],
    ];
    const stats = { runs: 1, count, duplicateBytes, freedBytes, readBytes, indexBytes, peakBytes };
    return { text: alignColumns(rows).join('\n'), stats };
  },
};
