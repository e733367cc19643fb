// Counts the bytes of an image that a host must download if it already holds certain other images. This reference
// implementation shares no code with Quarry, and therefore no bugs: it uses SHA-256 and its own chunkers, and has no
// packs or manifests.
//
//     node test/dedup/unique-chunks.ts [--chunker fixed-64k|cdc-64k] [--held FILE]... WANTED
//
// The command prints one line of JSON. Each distinct chunk of the wanted file is counted once, unless it is all zeros
// or a held file contains it.
import { createHash } from 'node:crypto';
import { parseArgs } from 'node:util';
import { cdcChunks } from './cdc-chunks.ts';
import { type Chunks, fixedChunks } from './fixed-chunks.ts';

export type ChunkerName = 'fixed-64k' | 'cdc-64k';

const chunkers: Readonly<Record<ChunkerName, Chunks>> = { 'fixed-64k': fixedChunks, 'cdc-64k': cdcChunks };

export interface UniqueBytes {
  /** The number of bytes that must be downloaded. */
  readonly bytes: number;
  readonly chunks: number;
}

/**
 * Counts the chunks of the `wanted` file or files that no `held` file contains. `chunker` is either one chunker for all
 * files or a function that selects one per path. Files that use different chunkers have almost no chunks in common.
 */
export async function uniqueBytes(
  held: readonly string[],
  wanted: string | readonly string[],
  chunker: ChunkerName | ((path: string) => ChunkerName),
): Promise<UniqueBytes> {
  const chunksOf = (path: string): AsyncIterable<Buffer> =>
    chunkers[typeof chunker === 'string' ? chunker : chunker(path)](path);
  const known = new Set<string>();
  for (const path of held) {
    for await (const chunk of chunksOf(path)) if (!isZero(chunk)) known.add(nameOf(chunk));
  }
  let bytes = 0;
  let chunks = 0;
  for (const path of [wanted].flat()) {
    for await (const chunk of chunksOf(path)) {
      if (isZero(chunk)) continue;
      const name = nameOf(chunk);
      if (known.has(name)) continue;
      known.add(name);
      bytes += chunk.length;
      chunks += 1;
    }
  }
  return { bytes, chunks };
}

const zeros = Buffer.alloc(256 * 1024);

function isZero(chunk: Buffer): boolean {
  return chunk.equals(zeros.subarray(0, chunk.length));
}

function nameOf(chunk: Buffer): string {
  return createHash('sha256').update(chunk).digest('base64');
}

if (import.meta.main) {
  const { values, positionals } = parseArgs({
    options: {
      held: { type: 'string', multiple: true, default: [] },
      chunker: { type: 'string', default: 'fixed-64k' },
    },
    allowPositionals: true,
  });
  const [wanted, ...others] = positionals;
  const { held, chunker } = values;
  if (wanted === undefined || others.length > 0 || !isChunkerName(chunker)) {
    console.error('Usage: node test/dedup/unique-chunks.ts [--chunker fixed-64k|cdc-64k] [--held FILE]... WANTED');
    process.exit(2);
  }
  console.log(JSON.stringify({ wanted, held, chunker, ...(await uniqueBytes(held, wanted, chunker)) }));
}

function isChunkerName(name: string): name is ChunkerName {
  return Object.hasOwn(chunkers, name);
}
