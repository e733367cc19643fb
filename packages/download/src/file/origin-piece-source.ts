import { chunkLength, pieceChunks, verifyPiece } from '@quarry/content';
import type { Manifest, OriginImage, PackDescriptor, PackId, PieceSource, PieceWant } from '@quarry/content';
import type { VerifiedPiece } from '@quarry/content';
import { NOWHERE } from '@quarry/content';
import { chunkPlaces } from '@quarry/image';
import type { LimitedOrigin } from '../direct/limited-origin.ts';
import { differs } from '../direct/verified-steps.ts';

export interface OriginReadOptions {
  /**
   * Maximum gap between two wanted ranges that is read and dropped. A separate request costs Glance 18 ms, in which a
   * link of 1 Gbit/s carries 2 MiB. The default is an eighth of that, because a storm runs short of that link first.
   */
  readonly maxGapBytes?: number;
  /** The longest single read: longer ones save nothing, and occupy a worker of Glance for longer. */
  readonly maxReadBytes?: number;
}

/** A wanted piece, and where the bytes of its chunks lie in the image. */
interface PlacedPiece extends PieceWant {
  readonly descriptor: PackDescriptor;
  readonly ranges: readonly PlacedRange[];
  readonly length: number;
}

/**
 * Reads pieces from an image at its origin. Neighbouring ranges are combined into one read, because each read costs
 * Glance 18 ms whatever its length. Has no pieces while the origin cannot read from the middle. Rejects with
 * IMAGE_ORIGIN_DIFFERS if the digests do not match, and with the origin's own errors.
 */
export function originPieceSource(
  origin: LimitedOrigin,
  image: OriginImage,
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
  options: OriginReadOptions = {},
): PieceSource {
  const places = chunkPlaces(manifest, descriptorOf);
  const find = (pack: PackId, piece: number, mask: number): PlacedPiece | undefined => {
    const placed = places.get(pack);
    if (!placed) return undefined;
    const { descriptor, positions } = placed;
    const { first, count } = pieceChunks(descriptor, piece);
    const ranges: PlacedRange[] = [];
    let length = 0;
    for (let i = 0; i < count; i += 1) {
      if (((mask >> i) & 1) === 0) continue;
      const offset = positions[first + i] ?? NOWHERE;
      if (offset === NOWHERE) return undefined;
      const bytes = chunkLength(descriptor, first + i);
      ranges.push({ offset, length: bytes, at: length });
      length += bytes;
    }
    return { piece, mask, descriptor, ranges, length };
  };
  const verified = ({ descriptor, piece, mask }: PlacedPiece, bytes: Uint8Array): VerifiedPiece => {
    try {
      return verifyPiece(descriptor, piece, mask, bytes);
    } catch (cause) {
      throw differs({ ref: image.ref, pack: descriptor.id, piece, mask }, cause);
    }
  };

  return {
    kind: 'origin',
    covers(pack, piece, mask) {
      return origin.canRange(image) && find(pack, piece, mask) !== undefined;
    },
    async *readPieces(pack, wants, { signal, onBytes } = {}) {
      const pieces = wants.map(({ piece, mask }) => {
        const found = find(pack, piece, mask);
        if (found) return found;
        throw new TypeError(
          `image ${image.ref} does not contain these chunks of piece ${piece} of pack ${pack}. Call covers first`,
        );
      });
      const reads = planReads(
        pieces.flatMap(({ ranges }) => ranges),
        { maxGapBytes: 256 * 1024, maxReadBytes: 32 * 2 ** 20, ...options },
      );
      let next = 0;
      let bytes: Uint8Array = new Uint8Array(0);
      let filled = 0;
      for (const read of reads) {
        let position = read.offset;
        let part = 0;
        for await (const buffer of origin.open(image, { offset: read.offset, length: read.length, signal })) {
          onBytes?.(buffer.length);
          // Too many bytes are reported by the length check below.
          for (let from = 0; from < buffer.length && part < read.parts.length; ) {
            const { offset, length, at } = read.parts[part] as PlacedRange;
            if (position + from < offset) {
              from = Math.min(offset - position, buffer.length); // a gap, read because another request would cost more
              continue;
            }
            const wanted = pieces[next] as PlacedPiece;
            if (filled === 0) bytes = Buffer.allocUnsafeSlow(wanted.length);
            const done = position + from - offset;
            const count = Math.min(length - done, buffer.length - from);
            bytes.set(buffer.subarray(from, from + count), at + done);
            from += count;
            filled += count;
            if (done + count === length) part += 1;
            if (filled < wanted.length) continue;
            next += 1;
            filled = 0;
            yield verified(wanted, bytes);
          }
          position += buffer.length;
          if (position - read.offset > read.length) break;
        }
        const details = { ref: image.ref, offset: read.offset, expected: read.length, actual: position - read.offset };
        if (details.actual !== read.length) throw differs(details);
      }
    },
  };
}

/** Consecutive bytes of an image, and where they go in the buffer of the piece they belong to. */
interface PlacedRange {
  readonly offset: number;
  readonly length: number;
  readonly at: number;
}

/**
 * One ranged read: bytes [offset, offset + length) of the image. Its parts are in order and do not overlap. The bytes
 * between them are dropped.
 */
interface RangedRead {
  readonly offset: number;
  readonly length: number;
  readonly parts: readonly PlacedRange[];
}

/**
 * Combines ranges into few reads and keeps their order. A range joins the read before it if the gap is at most
 * `maxGapBytes` and the read does not exceed `maxReadBytes`. A range that lies before the previous one starts a new
 * read.
 */
function planReads(
  ranges: readonly PlacedRange[],
  limits: { readonly maxGapBytes: number; readonly maxReadBytes: number },
): RangedRead[] {
  const reads: { readonly offset: number; length: number; readonly parts: PlacedRange[] }[] = [];
  for (const range of ranges) {
    const read = reads.at(-1);
    const gap = read ? range.offset - (read.offset + read.length) : 0;
    const joins = read && gap >= 0 && gap <= limits.maxGapBytes;
    if (joins && read.length + gap + range.length <= limits.maxReadBytes) {
      read.length += gap + range.length;
      read.parts.push(range);
    } else {
      reads.push({ offset: range.offset, length: range.length, parts: [range] });
    }
  }
  return reads;
}
