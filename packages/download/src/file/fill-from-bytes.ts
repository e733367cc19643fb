import type { PackCache } from '@quarry/content';
import { hasRun, imageSteps, type ImageRange, type StepPart } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { piecesOf } from '../direct/verified-steps.ts';
import type { ImageFile } from './file-port.ts';

interface RawFile {
  read(buffer: Uint8Array, at: number, length: number, offset: number): Promise<unknown>;
}

/**
 * Like `fillFromLocalFile`, but copies the data through memory. This suits short ranges, because it does not start a thread
 * or interrupt streams that are delivering other chunks of the same pieces.
 * @throws ImageError IMAGE_ORIGIN_MISMATCH; the errors of `copy`, `ImageFile.describe` and the cache
 */
export async function fillFromBytes(
  { cache }: { readonly cache: PackCache },
  file: Pick<ImageFile, 'manifest' | 'describe'>,
  { copy, ranges }: { readonly copy: RawFile; readonly ranges: readonly ImageRange[] },
  { signal }: Abortable,
): Promise<void> {
  const descriptorOf = await file.describe(undefined, { signal });
  const isMissing = ({ descriptor, firstChunk, count }: StepPart): boolean =>
    !hasRun(cache.present(descriptor.id), firstChunk, count);
  for (const range of ranges)
    for await (const { offset, length, parts } of imageSteps(file.manifest, descriptorOf, range)) {
      const missing = parts.filter(isMissing);
      if (missing.length === 0) continue;
      const buffer = new Uint8Array(length);
      await copy.read(buffer, 0, length, offset); // a short read is caught by the digest check
      const pieces = missing.flatMap((part) => piecesOf(part, buffer));
      await Promise.all(pieces.map((piece) => cache.writePiece(piece, { signal })));
    }
}
