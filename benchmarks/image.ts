// Cuts images into chunks (`ingest`) and puts them together (`rebuild`), compared with `cp` of the same file on the same
// file system.
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { nodeCommand, runToEnd } from '@quarry/storm';
import { interleaved, merged, ratio, reportOf, resultsOf } from './bench.ts';
import type { Bench, BenchOptions, Measurements, Sample } from './bench.ts';
import { warm, writeRandomDisk, writeZeroHeavyDisk } from './files.ts';
import type { ImageOrder } from './image-process.ts';
import { runTimed } from './processes.ts';

const contents = { 'random-disk': writeRandomDisk, 'zero-heavy-disk': writeZeroHeavyDisk } as const;
const parts = Object.keys(contents) as (keyof typeof contents)[];

/** Into an empty store. */
export const ingest: Bench = {
  about: 'a file into an empty store, compared with cp of the file',
  parts,
  run: (options) =>
    againstCp(
      'ingest',
      options,
      async (path) => (store, isDurable) => runOurs({ doing: 'ingest', store, path, isDurable }, options),
    ),
};

/** From a store whose packs are in the page cache. */
export const rebuild: Bench = {
  about: 'an image out of a warm store, compared with cp of the file',
  parts,
  run: (options) =>
    againstCp('rebuild', options, async (path) => {
      const store = `${path}-store`;
      await runOurs({ doing: 'ingest', store, path, isDurable: true }, options);
      return (target, isDurable) => runOurs({ doing: 'rebuild', store, path: target, isDurable }, options);
    }),
};

/** Writes to `target`. */
type Run = (target: string, isDurable: boolean) => Promise<Sample>;

/** Measures each content without and with a sync at the end. `prepare` is called once for each. */
async function againstCp(
  doing: ImageOrder['doing'],
  options: BenchOptions,
  prepare: (image: string) => Promise<Run>,
): ReturnType<Bench['run']> {
  const { directory, sizeBytes, only, signal, tell } = options;
  const target = join(directory, 'target');
  const measured: Measurements[] = [];
  for (const part of parts.filter((name) => only.length === 0 || only.includes(name))) {
    tell(`making a ${part}`);
    const image = join(directory, part);
    await contents[part](image, sizeBytes, signal);
    await warm(image, signal);
    const ours = await prepare(image);
    const cp: Run = (to, isDurable) => runCp(image, to, isDurable, signal);
    const rows = [false, true].map((isDurable) => ({
      isDurable,
      suffix: `${part.replaceAll('-', ' ')}${isDurable ? ', fsync' : ''}`,
    }));
    const contestants = rows.flatMap(({ isDurable, suffix }) =>
      [
        { name: `${doing} ${suffix}`, run: ours },
        { name: `cp ${suffix}`, run: cp },
      ].map(({ name, run }) => ({
        name,
        async run() {
          const sample = await run(target, isDurable);
          await rm(target, { recursive: true });
          return sample;
        },
      })),
    );
    const results = resultsOf(await interleaved(contestants, options), sizeBytes);
    const ratios = rows.map(({ suffix }, row) => [suffix, ratio(results[2 * row], results[2 * row + 1])]);
    measured.push({ results, ratios: Object.fromEntries(ratios), notRun: [] });
  }
  return reportOf(merged(measured));
}

/** In a process of its own, so that its peak memory is its own. */
async function runOurs(order: ImageOrder, { signal }: BenchOptions): Promise<Sample> {
  const command = nodeCommand(join(import.meta.dirname, 'image-process.ts'), JSON.stringify(order));
  return JSON.parse((await runToEnd(command, { signal })).stdout) as Sample;
}

/**
 * The file is copied once before, outside the measured time: a virtual machine gets memory from its host page by page, and
 * the first user waits for that.
 */
async function runCp(from: string, to: string, isDurable: boolean, signal: AbortSignal): Promise<Sample> {
  const work = `cp -- "$1" "$2"${isDurable ? ' && sync -- "$2"' : ''}`;
  return await runTimed(work, [from, to], { before: 'cp -- "$1" "$2" && rm -- "$2"', signal });
}
