/** Runs qemu-img on the image of a user: always with its format, and with limits. Call `inspectImage` first. */
import { open } from 'node:fs/promises';
import { errorCode, formatBytes, messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { hasDistinctBlocks } from './has-distinct-blocks.ts';
import { OTHER_VMDK_TYPE, refusal } from './inspect-image.ts';
import { noQemuImg, runQemuImg } from './run-qemu-img.ts';
import type { Limits, RunOptions } from './run-qemu-img.ts';

/** An image file whose header has passed the inspection. `path` is absolute. */
export interface InspectedFile {
  readonly path: string;
  readonly format: string;
}

/** Sets the warning that qemu-img does not work. Undefined ends it. */
export type WarnOfQemuImg = (message: string | undefined) => void;

/** Nova's own limits for `qemu-img info`. */
const INFO_LIMITS: Limits = { cpuSeconds: 30, addressBytes: 2 ** 30 };
/** A conversion also has threads, whose stacks take addresses. */
const CONVERT_ADDRESS_BYTES = 2 * 2 ** 30;
/** A conversion gets one more second of CPU time for this much data. zlib is ten times as fast. */
const BYTES_PER_CPU_SECOND = 10 * 2 ** 20;
/** A file system can allocate more than qemu-img writes, for example in records of 128 KiB. */
const MAX_ALLOCATION_FACTOR = 2;
const ALLOCATION_SLACK_BYTES = 16 * 2 ** 20;
const ALLOCATION_CHECK_MS = 250;
/** The unit of `blocks` in stat(2). */
const BLOCK_BYTES = 512;

/**
 * Sets or ends the warning that qemu-img does not work.
 * @throws SeederError SEEDER_NO_QEMU_IMG; the signal's reason
 */
export async function requireQemuImg(warn: WarnOfQemuImg, options: RunOptions): Promise<void> {
  try {
    await runQemuImg(['--version'], INFO_LIMITS, options);
    warn(undefined);
  } catch (cause) {
    options.signal.throwIfAborted();
    const hasAdvice = errorCode(cause) === 'SEEDER_NO_QEMU_IMG';
    const error = hasAdvice ? cause : noQemuImg(`Install qemu-utils (qemu-img) below /usr (${messageOf(cause)})`);
    warn(messageOf(error));
    throw error;
  }
}

/**
 * Makes the checks of Nova's `fetch_to_raw` that use qemu-img. Returns an upper bound of the data in the raw form.
 * `sourceBytes` is the size of the file without its holes.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_QEMU_IMG; the signal's reason
 */
export async function measureImage(
  { path, format }: InspectedFile,
  { sourceBytes, ...options }: RunOptions & { readonly sourceBytes: number },
): Promise<number> {
  const file = ['--output=json', '-f', format, path];
  const limits = { ...INFO_LIMITS, input: path };
  // This command does not open a backing file.
  const info = JSON.parse(await runQemuImg(['info', ...file], limits, options)) as {
    readonly 'backing-filename'?: string;
    readonly 'cluster-size': unknown;
    readonly 'format-specific'?: { readonly data?: { readonly 'data-file'?: string; readonly 'create-type'?: string } };
  };
  const { 'data-file': dataFile, 'create-type': type } = info['format-specific']?.data ?? {};
  if (info['backing-filename'] !== undefined || dataFile !== undefined) throw refusal('it names another file');
  if (format === 'vmdk' && type !== 'monolithicSparse' && type !== 'streamOptimized') throw refusal(OTHER_VMDK_TYPE);
  // qemu-img counts the holes of a VHDX disk as data.
  if (format === 'vhdx' && (await hasDistinctBlocks(path, checkedBytes(info['cluster-size'])))) return sourceBytes;
  // A cluster of qcow2 has the size of a chunk, so this also bounds the chunks of an image with scattered sectors.
  const measured = await runQemuImg(['measure', '-O', 'qcow2', ...file], limits, options);
  return checkedBytes((JSON.parse(measured) as { readonly required: unknown }).required);
}

/** The numbers that qemu-img prints become limits and reservations, and it is not trusted. */
function checkedBytes(value: unknown): number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= 0) return value;
  throw refusal('qemu-img reports a size that is not valid');
}

/**
 * Writes the raw form as a new sparse file. `dataBytes` is the result of `measureImage`.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_SPACE, SEEDER_NO_QEMU_IMG; the signal's reason
 */
export async function convertImage(
  { path, format }: InspectedFile,
  destination: string,
  { dataBytes, clock, signal, isNice }: RunOptions & { readonly dataBytes: number; readonly clock: Clock },
): Promise<void> {
  const cpuSeconds = INFO_LIMITS.cpuSeconds + Math.ceil(dataBytes / BYTES_PER_CPU_SECOND);
  const limits = { cpuSeconds, addressBytes: CONVERT_ADDRESS_BYTES, input: path, output: destination };
  const words = ['convert', '-f', format, '-O', 'raw', path, destination];
  await using file = await open(destination, 'wx', 0o600);
  // The kernel can limit only the size of a sparse file, not the space that it takes.
  const checkAllocation = async (): Promise<void> => {
    const { blocks } = await file.stat();
    if (blocks * BLOCK_BYTES > MAX_ALLOCATION_FACTOR * dataBytes + ALLOCATION_SLACK_BYTES)
      throw refusal(`qemu-img writes more than the ${formatBytes(dataBytes)} that it has measured`);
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
    await runQemuImg(words, limits, { signal: running, isNice });
  } finally {
    ending.abort();
    await watching;
  }
  await checkAllocation();
}
