// A synthetic Glance store with no real data. Each block's digest is computed from its file number and block number.
import { CodedError } from '@quarry/runtime';
import { BLOCK_BYTES, type Block, type BlockFiles } from '../packages/dedup/src/compact/block-files.ts';
import type { ListedFile } from '../packages/dedup/src/compact/compact-state.ts';

interface StoreShape {
  readonly blocksPerFile: number;
  /**
   * Number of base images. Snapshots use them round-robin, so that similar snapshots are as far apart as possible. The
   * base images themselves are not in the store.
   */
  readonly bases: number;
}

/** Files are divided into 2 MiB regions, and the guest modifies a quarter of them. */
const REGION_BLOCKS = 32;
const CHANGED_EVERY = 4;
/** The tables at the start of a file take up to this many blocks, which shifts all other blocks. */
const MAX_SHIFT = 16;

export function createSyntheticStore({ blocksPerFile, bases }: StoreShape) {
  const deleted = new Set<string>();
  /** Returns the corresponding block number in the base image, or undefined if the guest has modified the block. */
  const baseBlockOf = (file: number, block: number): number | undefined => {
    const inBase = block - (mix(file, -1) % MAX_SHIFT);
    const isChanged = inBase < 0 || mix(file, Math.floor(inBase / REGION_BLOCKS)) % CHANGED_EVERY === 0;
    return isChanged ? undefined : inBase;
  };
  const blockOf = (file: number, block: number): Block => {
    const inBase = baseBlockOf(file, block);
    const digest = inBase === undefined ? digestOf(bases + file, block) : digestOf(file % bases, inBase);
    return { digest, address: (file * blocksPerFile + block) * BLOCK_BYTES, exclusiveBytes: BLOCK_BYTES };
  };
  const numberOf = (name: string): number => {
    if (deleted.has(name)) throw new CodedError('ENOENT', `${name} has been deleted`);
    return Number(name);
  };
  const disk: BlockFiles = {
    async read({ name, block }, count) {
      const file = numberOf(name);
      return Array.from({ length: count }, (_, at) => blockOf(file, block + at));
    },
    async share(source, target, count) {
      if (!source) return 0;
      const from = numberOf(source.name);
      const to = numberOf(target.name);
      for (let at = 0; at < count; at += 1)
        if (blockOf(from, source.block + at).digest !== blockOf(to, target.block + at).digest) return 0;
      return count * BLOCK_BYTES;
    },
  };
  return {
    disk,
    deleted,
    list: (count: number): ListedFile[] =>
      Array.from({ length: count }, (_, file) => `${file}`)
        .filter((name) => !deleted.has(name))
        .map((name) => ({ name, stamp: name, bytes: blocksPerFile * BLOCK_BYTES })),
    /** Returns the space that perfect deduplication of these files would free. */
    countDuplicateBytes: (files: readonly ListedFile[]): number => {
      const isSeen = new Uint8Array(bases * blocksPerFile);
      let duplicates = 0;
      for (const file of files.map(({ name }) => Number(name)))
        for (let block = 0; block < blocksPerFile; block += 1) {
          const inBase = baseBlockOf(file, block);
          if (inBase === undefined) continue;
          const at = (file % bases) * blocksPerFile + inBase;
          duplicates += isSeen[at] ?? 0;
          isSeen[at] = 1;
        }
      return duplicates * BLOCK_BYTES;
    },
  };
}

function digestOf(image: number, block: number): number {
  return (mix(block, ~image) >>> 11) * 2 ** 32 + mix(image, ~block);
}

function mix(one: number, other: number): number {
  return scramble(scramble(one + 1) + other);
}

function scramble(value: number): number {
  const GOLDEN_RATIO = 0x9e3779b1;
  let bits = value;
  for (let round = 0; round < 3; round += 1) bits = Math.imul(bits ^ (bits >>> 15), GOLDEN_RATIO);
  return (bits ^ (bits >>> 16)) >>> 0;
}
