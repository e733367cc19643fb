/**
 * Fills a snapshot's unchanged blocks from its base image, because the snapshot's own chunks for these blocks might not
 * exist on any host.
 */
import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import { fillFromBytes, openImageFile, type ImageFile, type ImageFileDeps } from '@quarry/download';
import { findAbsentRanges, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { BaseImage, IdleOptions } from './lazy-port.ts';

interface FillOptions extends Abortable {
  readonly range: ImageRange;
  /** Whether a reader is waiting for the range. */
  readonly isUrgent: boolean;
}

/**
 * Caches the missing chunks of a range from the local raw file (`copy`) or from the base image. Failures are only
 * logged, because other hosts may still have the chunks, so this rejects only with the signal's reason.
 */
export async function fillFromBase(
  deps: ImageFileDeps,
  file: ImageFile,
  { copy, base }: Pick<IdleOptions, 'copy' | 'base'>,
  options: FillOptions,
): Promise<void> {
  const { isUrgent, signal } = options;
  const logFailure = (error: unknown): void => {
    signal.throwIfAborted();
    const details = { image: file.record.ref, path: copy, error };
    if (isUrgent)
      deps.logger.debug(
        'cannot serve a lazy file read from its local file or base image; trying other sources',
        details,
      );
    else deps.logger.warn('cannot fill a lazy file from its local file or base image; trying other sources', details);
  };
  if (copy !== undefined) await takeFromLocalFile(deps, file, copy, options).catch(logFailure);
  if (base) await takeFromRawImage(deps, file, base, options).catch(logFailure);
}

async function takeFromLocalFile(deps: ImageFileDeps, file: ImageFile, path: string, { range, signal }: FillOptions) {
  await using copy = await open(path, constants.O_NOFOLLOW);
  await fillFromBytes(deps, file, { copy, ranges: findAbsentRanges(deps.cache, file.manifest, [range]) }, { signal });
}

async function takeFromRawImage(deps: ImageFileDeps, file: ImageFile, base: BaseImage, options: FillOptions) {
  const { range, isUrgent, signal } = options;
  const common = base.ranges
    .filter(({ from, to }) => from < range.to && to > range.from)
    .map(({ from, to }) => ({ from: Math.max(from, range.from), to: Math.min(to, range.to) }));
  const ranges = findAbsentRanges(deps.cache, file.manifest, common);
  if (ranges.length === 0) return;
  await using source = openImageFile(deps, base, { isListed: false });
  if (!isUrgent) await source.fill(ranges, { isBackground: true, signal });
  const read = async (buffer: Uint8Array, at: number, length: number, from: number): Promise<void> => {
    const parts = await Array.fromAsync(source.read([{ from, to: from + length }], { isUrgent, signal }));
    buffer.set(Buffer.concat(parts), at);
  };
  await fillFromBytes(deps, file, { copy: { read }, ranges }, { signal });
}
