// Times `quarry scan` on a base image and a snapshot. The baseline is b3sum, which only reads and hashes the same files.
import { copyFile, mkdir, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { findCommand, makeDaemonBundle } from '@quarry/rig';
import { systemRandom } from '@quarry/runtime';
import { interleaved, merged, ratiosOf, reportOf, resultsOf } from './bench.ts';
import type { Bench, BenchOptions, Measurements } from './bench.ts';
import { warm, writeRandomDisk } from './files.ts';
import { runTimed } from './run-timed.ts';

/** A raw file without a disk signature, such as an encrypted disk, is also divided into content-defined chunks. */
const parts = ['disk', 'no-signature'] as const;
/** The snapshot differs from the base image in its last sixteenth. */
const CHANGED_SHARE = 1 / 16;

export const scan: Bench = {
  about: '"quarry scan" of two raw files, compared with b3sum',
  parts,
  async run(options) {
    const { only, signal } = options;
    if (findCommand('b3sum') === undefined) {
      const notRun = [{ name: 'scan', why: 'not installed: b3sum; run benchmarks/install-peers.sh' }];
      return reportOf({ results: [], ratios: {}, notRun });
    }
    const root = join(options.directory, 'scan');
    await mkdir(root);
    try {
      const script = await makeDaemonBundle(join(root, 'dist'), { signal });
      const all: Measurements[] = [];
      for (const part of parts)
        if (only.length === 0 || only.includes(part)) all.push(await measure(options, { root, script, part }));
      return reportOf(merged(all));
    } finally {
      await rm(root, { recursive: true, force: true });
    }
  },
};

async function measure(
  options: BenchOptions,
  { root, script, part }: { readonly root: string; readonly script: string; readonly part: (typeof parts)[number] },
): Promise<Measurements> {
  const { sizeBytes, signal } = options;
  const files = [join(root, 'base'), join(root, 'snapshot')] as const;
  const [base, snapshot] = files;
  const changedBytes = Math.floor(sizeBytes * CHANGED_SHARE);
  await writeRandomDisk(base, sizeBytes, signal);
  if (part === 'no-signature') await overwrite(base, 0, 512);
  await copyFile(base, snapshot);
  await overwrite(snapshot, sizeBytes - changedBytes, changedBytes);
  for (const file of files) await warm(file, signal);
  const candidate = (name: string, ...command: readonly string[]): Parameters<typeof interleaved>[0][number] => ({
    name: `${name} ${part}`,
    run: () => runTimed('"$@" >/dev/null', [...command, ...files], { signal }),
  });
  const candidates = [candidate('scan', process.execPath, script, 'scan'), candidate('b3sum', 'b3sum')];
  const results = resultsOf(await interleaved(candidates, options), files.length * sizeBytes);
  return { results, ratios: ratiosOf([[part, results[0], results[1]]]), notRun: [] };
}

async function overwrite(path: string, position: number, length: number): Promise<void> {
  await using file = await open(path, 'r+');
  await file.write(systemRandom.bytes(length), 0, length, position);
}
