// Measures chunking an image (`ingest`) and reassembling it (`rebuild`), compared with `cp` of the same file on the
// same file system.
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { nodeCommand, runToEnd } from '@quarry/rig';
import { interleaved, merged, ratio, reportOf, resultsOf } from './bench.ts';
import type { Bench, BenchOptions, Measurements, Sample } from './bench.ts';
import { warm, writeRandomDisk, writeZeroHeavyDisk } from './files.ts';
import type { ImageJob } from './image-process.ts';
import { runTimed } from './run-timed.ts';

const contents = { 'random-disk': writeRandomDisk, 'zero-heavy-disk': writeZeroHeavyDisk } as const;
const parts = Object.keys(contents) as (keyof typeof contents)[];

/** Ingests an image into an empty cache. */
export const ingest: Bench = {
  about: 'chunking a file into an empty cache, compared with cp',
  parts,
  run: (options) =>
    againstCp('ingest', options, async (path) => (cache) => runOurs({ operation: 'ingest', cache, path }, options)),
};

/** Rebuilds an image from a cache whose packs are in the page cache. */
export const rebuild: Bench = {
  about: 'reassembling an image from a warm cache, compared with cp',
  parts,
  run: (options) =>
    againstCp('rebuild', options, async (path) => {
      const cache = `${path}-cache`;
      await runOurs({ operation: 'ingest', cache, path }, options);
      return (target) => runOurs({ operation: 'rebuild', cache, path: target }, options);
    }),
};

/** Performs one timed run that writes its output to `target`. */
type Run = (target: string) => Promise<Sample>;

/**
 * Times Quarry and `cp` on each kind of disk content, including the sync to disk. `prepare` is called once per kind.
 */
async function againstCp(
  operation: ImageJob['operation'],
  options: BenchOptions,
  prepare: (image: string) => Promise<Run>,
): ReturnType<Bench['run']> {
  const { directory, sizeBytes, only, signal, notify } = options;
  const target = join(directory, 'target');
  const measured: Measurements[] = [];
  for (const part of parts.filter((name) => only.length === 0 || only.includes(name))) {
    notify(`creating a ${part}`);
    const image = join(directory, part);
    await contents[part](image, sizeBytes, signal);
    await warm(image, signal);
    const ours = await prepare(image);
    const cp: Run = (to) => runTimed('cp -- "$1" "$2" && sync -- "$2"', [image, to], { signal });
    const content = part.replaceAll('-', ' ');
    const candidates = Object.entries({ [operation]: ours, cp }).map(([name, run]) => ({
      name: `${name} ${content}`,
      async run() {
        const sample = await run(target);
        await rm(target, { recursive: true });
        return sample;
      },
    }));
    const results = resultsOf(await interleaved(candidates, options), sizeBytes);
    measured.push({ results, ratios: { [content]: ratio(results[0], results[1]) }, notRun: [] });
  }
  return reportOf(merged(measured));
}

/** Runs the job in a separate process, so that its peak memory can be measured in isolation. */
async function runOurs(job: ImageJob, { signal }: BenchOptions): Promise<Sample> {
  const command = nodeCommand(join(import.meta.dirname, 'image-process.ts'), JSON.stringify(job));
  return JSON.parse((await runToEnd(command, { signal })).stdout) as Sample;
}
