/** Runs qemu-img on the image of a user: always with its format, and with limits. Call `inspectImage` first. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import type { Abortable } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { hasDistinctBlocks } from './has-distinct-blocks.ts';
import { OTHER_VMDK_TYPE, refusal } from './inspect-image.ts';

/** An image file whose header has passed the inspection. `path` is absolute. */
export interface InspectedFile {
  readonly path: string;
  readonly format: string;
}

/** Sets the warning that qemu-img does not work. Undefined ends it. */
export type WarnOfQemuImg = (message: string | undefined) => void;

interface RunOptions extends Abortable {
  /** Whether the process leaves the processor to others. */
  readonly isNice: boolean;
}

interface Limits {
  readonly cpuSeconds: number;
  readonly addressBytes: number;
}

/** Nova's own limits for `qemu-img info`. */
const INFO_LIMITS: Limits = { cpuSeconds: 30, addressBytes: 2 ** 30 };
/** A conversion also has threads, whose stacks take addresses. */
const CONVERT_ADDRESS_BYTES = 2 * 2 ** 30;
/** A conversion gets one more second of CPU time for this much data. zlib is ten times as fast. */
const BYTES_PER_CPU_SECOND = 10 * 2 ** 20;
const MAX_OUTPUT_CHARACTERS = 2 ** 20;
const LIMITED = 'ulimit -c 0 && ulimit -t "$1" && ulimit -v "$2" && shift 2 && exec nice -n "$0" qemu-img "$@"';
const NICENESS = 10;

const driverOf = (format: string): string => (format === 'vhd' ? 'vpc' : format);

/**
 * Sets or ends the warning that qemu-img does not work.
 * @throws SeederError SEEDER_NO_QEMU_IMG; the signal's reason
 */
export async function requireQemuImg(warn: WarnOfQemuImg, options: RunOptions): Promise<void> {
  try {
    await run(['--version'], INFO_LIMITS, options);
    warn(undefined);
  } catch (cause) {
    options.signal.throwIfAborted();
    const message =
      'this seeder cannot run qemu-img, so compressed images get no guest view. Install qemu-utils (qemu-img)';
    warn(message);
    throw new SeederError('SEEDER_NO_QEMU_IMG', message, { cause });
  }
}

/**
 * Makes the checks of Nova's `fetch_to_raw` that use qemu-img. Returns an upper bound of the data in the raw form.
 * `sourceBytes` is the size of the file without its holes.
 * @throws SeederError SEEDER_IMAGE_REFUSED; the signal's reason
 */
export async function measureImage(
  { path, format }: InspectedFile,
  { sourceBytes, ...options }: RunOptions & { readonly sourceBytes: number },
): Promise<number> {
  const file = ['--output=json', '-f', driverOf(format), path];
  // This command does not open a backing file.
  const info = JSON.parse(await run(['info', ...file], INFO_LIMITS, options)) as {
    readonly 'backing-filename'?: string;
    readonly 'cluster-size': number;
    readonly 'format-specific'?: { readonly data?: { readonly 'data-file'?: string; readonly 'create-type'?: string } };
  };
  const { 'data-file': dataFile, 'create-type': type } = info['format-specific']?.data ?? {};
  if (info['backing-filename'] !== undefined || dataFile !== undefined) throw refusal('it names another file');
  if (format === 'vmdk' && type !== 'monolithicSparse' && type !== 'streamOptimized') throw refusal(OTHER_VMDK_TYPE);
  // qemu-img counts the holes of a VHDX disk as data.
  if (format === 'vhdx' && (await hasDistinctBlocks(path, info['cluster-size']))) return sourceBytes;
  // A cluster of qcow2 has the size of a chunk, so this also bounds the chunks of an image with scattered sectors.
  const measured = await run(['measure', '-O', 'qcow2', ...file], INFO_LIMITS, options);
  return (JSON.parse(measured) as { readonly required: number }).required;
}

/**
 * Writes the raw form as a sparse file. `dataBytes` is the result of `measureImage`.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_ROOM; the signal's reason
 */
export async function convertImage(
  { path, format }: InspectedFile,
  destination: string,
  { dataBytes, ...options }: RunOptions & { readonly dataBytes: number },
): Promise<void> {
  const cpuSeconds = INFO_LIMITS.cpuSeconds + Math.ceil(dataBytes / BYTES_PER_CPU_SECOND);
  const limits = { cpuSeconds, addressBytes: CONVERT_ADDRESS_BYTES };
  await run(['convert', '-f', driverOf(format), '-O', 'raw', path, destination], limits, options);
}

/** Settles only after the process has ended, so that it writes no file afterwards. */
async function run(words: readonly string[], limits: Limits, { signal, isNice }: RunOptions): Promise<string> {
  signal.throwIfAborted();
  const child = spawn(
    '/bin/sh',
    ['-c', LIMITED, `${isNice ? NICENESS : 0}`, `${limits.cpuSeconds}`, `${limits.addressBytes / 1024}`, ...words],
    {
      // The environment of the daemon can contain the password of Keystone.
      env: { PATH: process.env.PATH, LC_ALL: 'C', MALLOC_ARENA_MAX: '1' },
      stdio: ['ignore', 'pipe', 'pipe'],
    },
  );
  const kill = (): void => void child.kill('SIGKILL');
  const output = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const)
    child[name]?.setEncoding('utf8').on('data', (text: string) => {
      output[name] += text;
      if (output[name].length > MAX_OUTPUT_CHARACTERS) kill();
    });
  signal.addEventListener('abort', kill);
  const [code, endedBy] = await once(child, 'close').finally(() => signal.removeEventListener('abort', kill));
  signal.throwIfAborted();
  if (code === 0) return output.stdout;
  const reason = `qemu-img ${words[0]} failed: ${output.stderr.trim().slice(-300) || `it was ended by ${endedBy}`}`;
  if (/(No space left on device|Disk quota exceeded)$/.test(reason)) throw new SeederError('SEEDER_NO_ROOM', reason);
  throw refusal(reason);
}
