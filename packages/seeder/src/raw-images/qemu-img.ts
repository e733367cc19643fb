/** Runs qemu-img on untrusted images, always with an explicit format and resource limits. Call `inspectImage` first. */
import { open } from 'node:fs/promises';
import { errorCode, formatBytes, messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { hasDistinctBlocks } from './has-distinct-blocks.ts';
import { OTHER_VMDK_TYPE, refusal } from './inspect-image.ts';
import { noQemuImg, runQemuImg } from './run-qemu-img.ts';
import type { Limits, RunOptions } from './run-qemu-img.ts';

/** An image file whose header passed inspection. `path` is absolute. */
export interface InspectedFile {
  readonly path: string;
  readonly format: string;
}

/** Raises the warning that qemu-img is unusable, or clears it if `message` is undefined. */
export type SetQemuImgWarning = (message: string | undefined) => void;

/** The same limits that Nova applies to `qemu-img info`. */
const INFO_LIMITS: Limits = { cpuSeconds: 30, addressBytes: 2 ** 30 };
/** A conversion needs more address space than `qemu-img info`, because of its thread stacks. */
const CONVERT_ADDRESS_BYTES = 2 * 2 ** 30;
/**
 * A conversion is allowed one extra CPU second for this much data. This is generous, because zlib decompresses ten
 * times as fast.
 */
const BYTES_PER_CPU_SECOND = 10 * 2 ** 20;
/** A file system can allocate more than qemu-img writes, for example if it uses 128 KiB records. */
const MAX_ALLOCATION_FACTOR = 2;
const ALLOCATION_SLACK_BYTES = 16 * 2 ** 20;
const ALLOCATION_CHECK_MS = 250;
/** The unit of `blocks` in stat(2). */
const BLOCK_BYTES = 512;

/**
 * Checks that qemu-img can run, and raises or clears the corresponding warning.
 * @throws SeederError SEEDER_NO_QEMU_IMG; the signal's reason
 */
export async function requireQemuImg(warn: SetQemuImgWarning, options: RunOptions): Promise<void> {
  try {
    await runQemuImg(['--version'], INFO_LIMITS, options);
    warn(undefined);
  } catch (cause) {
    options.signal.throwIfAborted();
    const hasAdvice = errorCode(cause) === 'SEEDER_NO_QEMU_IMG';
    const error = hasAdvice ? cause : noQemuImg(`Install qemu-utils (qemu-img) under /usr (${messageOf(cause)})`);
    warn(messageOf(error));
    throw error;
  }
}

/**
 * Runs the qemu-img checks from Nova's `fetch_to_raw`, and returns an upper bound on the amount of data in the raw
 * image. `sourceBytes` is the file size excluding holes.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_QEMU_IMG; the signal's reason
 */
export async function measureImage(
  { path, format }: InspectedFile,
  { sourceBytes, ...options }: RunOptions & { readonly sourceBytes: number },
): Promise<number> {
  const file = ['--output=json', '-f', format, path];
  const limits = { ...INFO_LIMITS, input: path };
  // `qemu-img info` does not open backing files, so it is safe to run before they are ruled out.
  const info = JSON.parse(await runQemuImg(['info', ...file], limits, options)) as {
    readonly 'backing-filename'?: string;
    readonly 'cluster-size': unknown;
    readonly 'format-specific'?: { readonly data?: { readonly 'data-file'?: string; readonly 'create-type'?: string } };
  };
  const { 'data-file': dataFile, 'create-type': type } = info['format-specific']?.data ?? {};
  if (info['backing-filename'] !== undefined || dataFile !== undefined)
    throw refusal('the image references a backing file or an external data file');
  if (format === 'vmdk' && type !== 'monolithicSparse' && type !== 'streamOptimized') throw refusal(OTHER_VMDK_TYPE);
  // `qemu-img measure` would count the holes of a VHDX disk as data.
  if (format === 'vhdx' && (await hasDistinctBlocks(path, checkedBytes(info['cluster-size'])))) return sourceBytes;
  // Measure for qcow2 output, although the target is raw. A qcow2 cluster is the same size as a chunk, so the result
  // also bounds the total chunk size when an image's sectors are scattered.
  const measured = await runQemuImg(['measure', '-O', 'qcow2', ...file], limits, options);
  return checkedBytes((JSON.parse(measured) as { readonly required: unknown }).required);
}

/** Validates a size printed by qemu-img, whose output is untrusted but is used for limits and reservations. */
function checkedBytes(value: unknown): number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= 0) return value;
  throw refusal('qemu-img reported an invalid size');
}

/**
 * Converts an image into a new sparse raw file. `dataBytes` is the result of `measureImage`.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_SPACE, SEEDER_NO_QEMU_IMG; the signal's reason
 */
export async function convertImage(
  { path, format }: InspectedFile,
  destination: string,
  { dataBytes, clock, signal, isNice }: RunOptions & { readonly dataBytes: number; readonly clock: Clock },
): Promise<void> {
  const cpuSeconds = INFO_LIMITS.cpuSeconds + Math.ceil(dataBytes / BYTES_PER_CPU_SECOND);
  const limits = { cpuSeconds, addressBytes: CONVERT_ADDRESS_BYTES, input: path, output: destination };
  const args = ['convert', '-f', format, '-O', 'raw', path, destination];
  await using file = await open(destination, 'wx', 0o600);
  // The kernel can limit only the apparent size of a sparse file, so the allocated space has to be polled.
  const checkAllocation = async (): Promise<void> => {
    const { blocks } = await file.stat();
    if (blocks * BLOCK_BYTES > MAX_ALLOCATION_FACTOR * dataBytes + ALLOCATION_SLACK_BYTES)
      throw refusal(`qemu-img wrote more than the ${formatBytes(dataBytes)} that it had measured`);
  };
  const ending = new AbortController();
  const running = AbortSignal.any([signal, ending.signal]);
  const watch = async (): Promise<void> => {
    for (;;) {
      await clock.sleep(ALLOCATION_CHECK_MS, { signal: running });
      await checkAllocation();
    }
  };
  const watching = watch().catch((error: unknown) => ending.abort(error));
  try {
    await runQemuImg(args, limits, { signal: running, isNice });
  } finally {
    ending.abort();
    await watching;
  }
  await checkAllocation();
}
