// Generates a family of related disk images with real file systems, for testing deduplication, manifests and transfers.
//
//     [SCALE=n] [SEED=n] node test/corpus/make-corpus.ts DIR      SCALE=1 (default) uses about 0.3 GB of disk space
//
//   base    an installed system (ext4, no partition table) with most of the disk free
//   light   base after a boot and light use
//   app     base after a boot, with added packages, an access log and a database
//   app2    app at a later shelve: a rotated log, uploads, database rows updated in place, and an upgraded package
//
// Each image is written as NAME.raw and NAME.qcow2 (with `qemu-img convert`, which is how Nova creates snapshots). base
// and app are also written as NAME.c.qcow2 (`convert -c`). The output depends only on the seed, so it is identical on
// every machine with the same e2fsprogs and qemu-img.
import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { createPrng } from './prng.ts';
import { formatExt4, openExt4 } from './ext4-image.ts';
import { createGuest, type Guest } from './guest.ts';
import { createdAt, type Stage, stages } from './stages.ts';

export interface MakeCorpusOptions {
  /** Output directory, created if missing. Existing images with the same names are replaced. */
  readonly dir: string;
  /** Size factor, at least 0.25. At scale 1, the base image has 24 MiB of files on a 128 MiB disk. */
  readonly scale: number;
  /** Each seed produces a different family of images. */
  readonly seed: number;
  readonly signal?: AbortSignal;
}

export interface CorpusImage {
  readonly name: string;
  readonly path: string;
  readonly sizeBytes: number;
  readonly onDiskBytes: number;
}

const run = promisify(execFile);

/**
 * Generates the images. Requires mke2fs, debugfs, e2fsck, cp and qemu-img, and rejects if any of them is missing or
 * fails. The images are renamed into place only after all of them are complete.
 */
export async function makeCorpus(options: MakeCorpusOptions): Promise<CorpusImage[]> {
  const { dir, scale, seed, signal = new AbortController().signal } = options;
  if (!(scale >= 0.25)) throw new RangeError(`the scale must be a number of at least 0.25, got ${scale}`);
  await mkdir(dir, { recursive: true });
  const workDir = await mkdtemp(join(dir, '.making-'));
  try {
    const guests = new Map<string, Guest>();
    const names: string[] = [];
    for (const stage of stages) {
      const stagingDir = join(workDir, `${stage.name}.files`);
      await mkdir(stagingDir);
      const guest = guests.get(stage.from ?? '')?.fork(stagingDir) ?? createGuest({ seed, scale, stagingDir });
      guests.set(stage.name, guest);
      await stage.runWorkload(guest, scale);
      await makeDisk(stage, guest, workDir, { scale, seed, signal });
      await rm(stagingDir, { recursive: true });
      names.push(`${stage.name}.raw`, ...(await convert(stage, workDir, signal)));
    }
    const images: CorpusImage[] = [];
    for (const name of names) {
      const path = join(dir, name);
      await rename(join(workDir, name), path);
      const { size, blocks } = await stat(path);
      images.push({ name, path, sizeBytes: size, onDiskBytes: blocks * 512 });
    }
    return images;
  } finally {
    await rm(workDir, { recursive: true });
  }
}

interface DiskOptions {
  readonly scale: number;
  readonly seed: number;
  readonly signal: AbortSignal;
}

/** Applies the guest's writes to a copy of the parent stage's disk, or to a new disk if the stage has no parent. */
async function makeDisk(
  stage: Stage,
  guest: Guest,
  workDir: string,
  { scale, seed, signal }: DiskOptions,
): Promise<void> {
  const path = join(workDir, `${stage.name}.raw`);
  if (stage.from === undefined) {
    const uuid = `71756172-7279-4000-8000-${seed.toString(16).padStart(12, '0')}`;
    const diskBytes = Math.round(128 * scale) * 1024 * 1024;
    await formatExt4(path, { diskBytes, uuid, createdAt }, { workDir, signal });
  } else {
    await run('cp', ['--sparse=always', join(workDir, `${stage.from}.raw`), path], { signal });
  }
  const disk = openExt4(path, { workDir, signal });
  await disk.edit(guest.commands());
  await stage.changeBlocks(disk, createPrng(seed, 200, stages.indexOf(stage)), scale);
  await disk.check();
}

async function convert({ name, isCompressedToo }: Stage, cwd: string, signal: AbortSignal): Promise<string[]> {
  const common = ['-f', 'raw', '-O', 'qcow2', `${name}.raw`];
  await run('qemu-img', ['convert', ...common, `${name}.qcow2`], { cwd, signal });
  if (!isCompressedToo) return [`${name}.qcow2`];
  await run('qemu-img', ['convert', '-c', ...common, `${name}.c.qcow2`], { cwd, signal });
  return [`${name}.qcow2`, `${name}.c.qcow2`];
}

if (import.meta.main) {
  const [dir] = process.argv.slice(2);
  if (dir === undefined) {
    console.error('Usage: [SCALE=n] [SEED=n] node test/corpus/make-corpus.ts DIR');
    process.exit(2);
  }
  const scale = Number(process.env['SCALE'] ?? 1);
  for (const image of await makeCorpus({ dir, scale, seed: Number(process.env['SEED'] ?? 1) })) {
    const mb = (bytes: number): string => (bytes / 1e6).toFixed(1).padStart(8);
    console.log(`${image.name.padEnd(14)} ${mb(image.sizeBytes)} MB ${mb(image.onDiskBytes)} MB on disk`);
  }
}
