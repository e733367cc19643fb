import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { runToEnd } from '@quarry/rig';
import { systemRandom } from '@quarry/runtime';

const RUN_BYTES = 2 ** 20;

export interface GuestDisks {
  /** Path of the qcow2 image from which the instance was created. */
  readonly baseImage: string;
  /** Path of the instance's disk at shelve time: an uncompressed qcow2 file, as Nova uploads it. */
  readonly snapshot: string;
}

/** Each 1 MiB of data is followed by 3 MiB of free space. */
const RUNS_PER_DATA = 4;

/** Creates an instance's disk before and after its guest has changed `changedFraction` of the data. */
export async function makeGuestDisks(
  directory: string,
  {
    sizeBytes,
    changedFraction,
    signal,
  }: { readonly sizeBytes: number; readonly changedFraction: number; readonly signal: AbortSignal },
): Promise<GuestDisks> {
  const qemuImg = (...args: readonly string[]): Promise<unknown> => runToEnd(['qemu-img', ...args], { signal });
  const raw = join(directory, 'guest.raw');
  const [baseImage, snapshot] = [join(directory, 'baseImage.qcow2'), join(directory, 'snapshot.qcow2')];
  const runs = Math.floor(sizeBytes / RUN_BYTES / RUNS_PER_DATA);
  let changed = 0;
  const disk = await open(raw, 'w');
  const write = async (run: number, bytes: Uint8Array): Promise<void> => {
    signal.throwIfAborted();
    await disk.write(bytes, 0, bytes.length, run * RUN_BYTES);
  };
  try {
    await disk.truncate(sizeBytes);
    for (let i = 0; i < runs; i += 1) await write(i * RUNS_PER_DATA, systemRandom.bytes(RUN_BYTES));
    await qemuImg('convert', '-f', 'raw', '-O', 'qcow2', raw, baseImage);
    for (let i = 0; i < runs; i += 1) {
      if (Math.floor((i + 1) * changedFraction) === Math.floor(i * changedFraction)) continue;
      changed += 1;
      // A guest overwrites files, writes new files into free space, and deletes some files, whose blocks become zeros.
      if (changed % 8 === 0) await write(i * RUNS_PER_DATA, new Uint8Array(RUN_BYTES));
      else await write(i * RUNS_PER_DATA + (changed % 2), systemRandom.bytes(RUN_BYTES));
    }
    await qemuImg('convert', '-f', 'raw', '-O', 'qcow2', raw, snapshot);
  } finally {
    await disk.close();
  }
  await runToEnd(['rm', raw], { signal });
  return { baseImage, snapshot };
}
