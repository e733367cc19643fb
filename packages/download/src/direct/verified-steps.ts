import { verifyPiece, type VerifiedPiece } from '@quarry/content';
import { ImageError } from '@quarry/image';
import type { ImageRange, ImageStep, StepPart, VerifiedBlock } from '@quarry/image';

/**
 * Yields each step of the image together with its data. Verifies that zero runs contain only zeros, but does not verify
 * chunk digests.
 * @throws ImageError IMAGE_ORIGIN_MISMATCH; the errors of `open`
 */
export async function* gatheredSteps(
  steps: readonly ImageStep[],
  range: ImageRange,
  open: (range: ImageRange) => AsyncIterable<VerifiedBlock>,
): AsyncGenerator<ImageStep & { readonly bytes: Uint8Array | undefined }, void, undefined> {
  const first = steps[0];
  const last = steps.at(-1);
  if (!first || !last) return;
  // Chunks must be read in full to be verified. Zero runs are clipped, because they can extend far beyond the range.
  const from = first.parts.length === 0 ? range.from : first.offset;
  const to = Math.min(last.offset + last.length, last.parts.length === 0 ? range.to : Infinity);
  let index = 0;
  let bytes: Uint8Array | undefined;
  for await (const block of open({ from, to })) {
    const blockEnd = block.offset + block.length;
    for (let step = steps[index]; step && step.offset < blockEnd; step = steps[index]) {
      const { offset, length, parts } = step;
      const start = Math.max(offset, block.offset);
      const part = block.bytes?.subarray(start - block.offset, offset + length - block.offset) ?? new Uint8Array();
      if (parts.length > 0) {
        bytes ??= new Uint8Array(step.length);
        if (block.bytes) bytes.set(part, start - offset);
        else bytes.fill(0, start - offset, blockEnd - offset);
      } else if (!isZero(part)) throw mismatchError({ offset });
      if (Math.min(offset + length, to) > blockEnd) break;
      yield { ...step, bytes };
      index += 1;
      bytes = undefined;
    }
  }
}

/**
 * Splits a step part into verified pieces. `bytes` is the data of the entire step.
 * @throws ImageError IMAGE_ORIGIN_MISMATCH
 */
export function piecesOf({ descriptor, firstChunk, count, at }: StepPart, bytes: Uint8Array): VerifiedPiece[] {
  const { chunksPerPiece, offsets } = descriptor;
  const start = (offsets[firstChunk] ?? 0) - at;
  const pieces: VerifiedPiece[] = [];
  for (let chunk = firstChunk; chunk < firstChunk + count;) {
    const piece = Math.floor(chunk / chunksPerPiece);
    const end = Math.min(firstChunk + count, (piece + 1) * chunksPerPiece);
    const mask = ((1 << (end - chunk)) - 1) << (chunk - piece * chunksPerPiece);
    const inPiece = bytes.subarray((offsets[chunk] ?? 0) - start, (offsets[end] ?? 0) - start);
    try {
      pieces.push(verifyPiece(descriptor, piece, mask, inPiece));
    } catch (cause) {
      throw mismatchError({ pack: descriptor.id, piece }, cause);
    }
    chunk = end;
  }
  return pieces;
}

function isZero(bytes: Uint8Array): boolean {
  return bytes.length === 0 || (bytes[0] === 0 && Buffer.compare(bytes.subarray(1), bytes.subarray(0, -1)) === 0);
}

export function mismatchError(details: Readonly<Record<string, unknown>>, cause?: unknown): ImageError {
  const message =
    'the image in Glance does not match its manifest: either the image has changed or the manifest is incorrect';
  return new ImageError('IMAGE_ORIGIN_MISMATCH', message, { details, cause });
}
