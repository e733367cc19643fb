// Times `quarry compact` and duperemove on the same Glance store, and reports how much space each one frees.
import { mkdir, open, rm, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { findCommand, makeDaemonBundle, runToEnd } from '@quarry/rig';
import { createLifecycle, systemRandom, type Abortable } from '@quarry/runtime';
import { interleaved, median, ratiosOf, reportOf, resultsOf, type Bench, type Candidate } from './bench.ts';
import { writeRandomDisk } from './files.ts';
import { emptyPageCache } from './night/night.ts';
import { mountVolume } from './night/volume.ts';
import { runTimed } from './run-timed.ts';

const MIB = 2 ** 20;
const CLUSTER_BYTES = 65_536;
const SNAPSHOTS = 3;
/** Each snapshot inserts a cluster per MiB into its own quarter of the base image, which shifts the later clusters. */
const QUARTERS = SNAPSHOTS + 1;

export const dedupe: Bench = {
  about: '"quarry compact" of a base image and three snapshots on XFS, compared with duperemove',
  parts: [],
  sizeBytes: 256 * MIB,
  runs: 3,
  async run(options) {
    const { directory, sizeBytes, signal } = options;
    if (process.getuid?.() !== 0 || !['duperemove', 'mkfs.xfs'].every((name) => findCommand(name))) {
      const why = 'requires root, duperemove and xfsprogs; run benchmarks/install-peers.sh';
      return reportOf({ results: [], ratios: {}, notRun: [{ name: 'dedupe', why }] });
    }
    const script = await makeDaemonBundle(join(directory, 'dist'), { signal });
    const commands = {
      'quarry compact': [process.execPath, script, 'compact'],
      'duperemove by extent': ['duperemove', '-dqr'],
      'duperemove by block': ['duperemove', '-dqr', '-b', String(CLUSTER_BYTES), '--lookup-extents=no'],
    };
    const lifecycle = createLifecycle();
    try {
      const store = join(await mountVolume({ directory, fileSystem: 'xfs', lifecycle, signal }), 'images');
      const freed = new Map<string, number[]>();
      const candidates = Object.entries(commands).map(
        ([name, command]): Candidate => ({
          name,
          async run() {
            await writeStore(store, sizeBytes, { signal });
            const before = await measureFreeBytes(store, { signal });
            const sample = await runTimed('"$@" >/dev/null', [...command, store], { signal });
            freed.getOrInsert(name, []).push((await measureFreeBytes(store, { signal })) - before);
            await rm(store, { recursive: true });
            return sample;
          },
        }),
      );
      const results = resultsOf(await interleaved(candidates, options), (1 + SNAPSHOTS) * sizeBytes);
      const [ours, ...theirs] = results;
      const ratios = ratiosOf(theirs.map((result) => [`vs. ${result.name}`, ours, result]));
      const facts = Object.fromEntries(
        Array.from(freed, ([name, bytes]) => [`MiB freed by ${name}`, Math.round(median(bytes) / MIB)]),
      );
      return reportOf({ results, ratios, notRun: [], facts });
    } finally {
      await lifecycle.close();
    }
  },
};

async function writeStore(store: string, sizeBytes: number, { signal }: Abortable): Promise<void> {
  await mkdir(store);
  await writeRandomDisk(join(store, 'base'), sizeBytes, signal);
  await using base = await open(join(store, 'base'));
  const buffer = Buffer.alloc(MIB);
  for (let snapshot = 0; snapshot < SNAPSHOTS; snapshot += 1) {
    await using file = await open(join(store, `snapshot-${snapshot}`), 'wx');
    for (let position = 0; position < sizeBytes; position += MIB) {
      const isChanged = Math.floor((QUARTERS * position) / sizeBytes) === snapshot;
      if (isChanged) await file.writeFile(systemRandom.bytes(CLUSTER_BYTES));
      await file.writeFile(buffer.subarray(0, (await base.read(buffer, { position })).bytesRead));
    }
  }
  await emptyPageCache(store, { signal });
}

async function measureFreeBytes(path: string, options: Abortable): Promise<number> {
  await runToEnd(['sync', '--file-system', path], options);
  const { bfree, bsize } = await statfs(path);
  return bfree * bsize;
}
