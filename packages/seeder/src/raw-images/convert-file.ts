import { open } from 'node:fs/promises';
import { SIGNATURE_BYTES } from '@quarry/content';
import { formatBytes } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { inspectConverted, refusal } from './inspect-image.ts';
import { convertImage, measureImage } from './qemu-img.ts';
import type { InspectedFile } from './qemu-img.ts';
import type { RunOptions } from './run-qemu-img.ts';

interface ConvertFileOptions extends RunOptions {
  /** The size of the file, excluding holes. */
  readonly sourceBytes: number;
  /** Called with an upper bound on the raw image's data before any is written. Rejecting cancels the conversion. */
  readonly reserve: (dataBytes: number) => Promise<void>;
  readonly clock: Clock;
}

/** Guards against small files that expand to terabytes of data. Real images expand by a factor of 2 to 5. */
const MAX_EXPANSION = 64;
const ALWAYS_ALLOWED_BYTES = 64 * 2 ** 20;

/**
 * Converts an untrusted image into a new sparse raw file, with qemu-img in a sandbox. Call `inspectImage` and
 * `requireQemuImg` first. The caller must delete `rawPath`, even after a failure.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_SPACE, SEEDER_NO_QEMU_IMG; errors from `reserve`; the signal's
 *   reason
 */
export async function convertFile(file: InspectedFile, rawPath: string, options: ConvertFileOptions): Promise<void> {
  const { sourceBytes, reserve, clock, signal, isNice } = options;
  const dataBytes = await measureImage(file, { sourceBytes, signal, isNice });
  if (dataBytes > ALWAYS_ALLOWED_BYTES + MAX_EXPANSION * sourceBytes)
    throw refusal(`the image would expand from ${formatBytes(sourceBytes)} to ${formatBytes(dataBytes)}`);
  await reserve(dataBytes);
  await convertImage(file, rawPath, { dataBytes, clock, signal, isNice });
  await using raw = await open(rawPath);
  const { buffer, bytesRead } = await raw.read(Buffer.alloc(SIGNATURE_BYTES));
  if (bytesRead === 0) throw refusal("the image's virtual disk is empty");
  inspectConverted(buffer);
}
