import type { OriginImage } from '@quarry/content';

export interface ScanFailure {
  readonly image: string;
  readonly code: string;
  readonly message: string;
}

/** The result of a scan. Bytes are uncompressed. */
export interface ScanReport {
  /** Numbers of images that exist, that were selected, and that were read. */
  readonly images: { readonly found: number; readonly chosen: number; readonly read: number };
  /** Bytes of all images, and of those that were read. */
  readonly foundBytes: number;
  readonly readBytes: number;
  readonly zeroBytes: number;
  /** Chunks that are not zeros. */
  readonly chunks: number;
  readonly fixedImages: number;
  /** Bytes that Quarry would cache for the images read, and the sampling error at 95 % confidence. */
  readonly uniqueBytes: number;
  readonly uniqueBytesError: number;
  /** The part of `uniqueBytes` that only one image has. */
  readonly ownBytes: number;
  /** The same as `uniqueBytes` for all images. A range if not all were read. */
  readonly allUniqueBytes: { readonly least: number; readonly most: number };
  /** Content that several private images have but may not share. */
  readonly behindBordersBytes: number;
  /** Sampling interval: one in n chunks is counted, chosen by its digest. */
  readonly keptOneIn: number;
  readonly scopes: readonly ScopeReport[];
  readonly failures: readonly ScanFailure[];
  readonly seconds: number;
}

interface ScopeReport {
  readonly dedupScope: string;
  readonly images: number;
  readonly imageBytes: number;
  readonly zeroBytes: number;
  /** Chunks of the images of this domain. Public chunks count only in the public domain. */
  readonly uniqueBytes: number;
}

interface Tallied {
  readonly zeroBytes: number;
  readonly chunks: number;
  readonly chunker: string;
  /** Size of each chunk, by digest. */
  readonly list: ReadonlyMap<number, number>;
}

/** Sums up images, each when it was read whole. */
export function createScanTally(
  table: DigestTable,
  options: {
    readonly images: readonly { readonly image: OriginImage; readonly dedupScope: string }[];
    readonly all: readonly OriginImage[];
  },
) {
  const read: { readonly number: number; readonly zeroBytes: number }[] = [];
  let chunks = 0;
  let fixedImages = 0;
  const imageOf = (number: number): OriginImage => (options.images[number] as { image: OriginImage }).image;
  const dedupScopeOf = (number: number): string => options.images[number]?.dedupScope ?? '';

  return {
    get images(): number {
      return read.length;
    },
    add(number: number, found: Tallied): void {
      const { list, zeroBytes } = found;
      for (const [digest, bytes] of list) table.add(digest, bytes, number);
      chunks += found.chunks;
      if (found.chunker === 'fixed-64k') fixedImages += 1;
      read.push({ number, zeroBytes });
    },
    finish({
      failures,
      chosen,
      seconds,
    }: {
      readonly failures: readonly ScanFailure[];
      readonly chosen: number;
      readonly seconds: number;
    }): ScanReport {
      const stands = 2 ** table.level;
      const ownBytes = new Map<number, number>();
      const uniqueOf = new Map<string, number>();
      let unique = 0;
      let borders = 0;
      let squares = 0;
      for (const { bytes, image, images, isBehindBorder } of table.entries()) {
        unique += bytes;
        squares += bytes ** 2;
        if (isBehindBorder) borders += bytes;
        uniqueOf.set(dedupScopeOf(image), (uniqueOf.get(dedupScopeOf(image)) ?? 0) + bytes * stands);
        if (images === 1) ownBytes.set(image, (ownBytes.get(image) ?? 0) + bytes * stands);
      }
      const own = read.map(({ number }) => ownBytes.get(number) ?? 0);
      return {
        images: { found: options.all.length, chosen, read: read.length },
        foundBytes: options.all.reduce((sum, image) => sum + image.imageBytes, 0),
        readBytes: read.reduce((sum, { number }) => sum + imageOf(number).imageBytes, 0),
        zeroBytes: read.reduce((sum, { zeroBytes }) => sum + zeroBytes, 0),
        chunks,
        fixedImages,
        uniqueBytes: unique * stands,
        // chunks are sampled independently: variance = (1 - p) / p² × the sum of the squared sizes in the sample
        uniqueBytesError: 1.96 * Math.sqrt(squares * (stands - 1) * stands),
        ownBytes: own.reduce((sum, bytes) => sum + bytes, 0),
        allUniqueBytes: { least: unique * stands, most: unique * stands + mostOfOthers(own, options.all.length) },
        behindBordersBytes: borders * stands,
        keptOneIn: stands,
        scopes: scopeReports(read, imageOf, dedupScopeOf, uniqueOf),
        failures,
        seconds,
      };
    },
  };
}

/**
 * Upper bound (97.5 %) for the data that unread images add. On average, an unread image adds at most as much as the
 * images that were read do not share.
 */
function mostOfOthers(own: readonly number[], all: number): number {
  const others = all - own.length;
  if (others === 0 || own.length === 0) return 0;
  const mean = own.reduce((sum, bytes) => sum + bytes, 0) / own.length;
  if (own.length === 1) return others * 2.96 * mean; // one image says nothing of the others
  const variance = own.reduce((sum, bytes) => sum + (bytes - mean) ** 2, 0) / (own.length - 1);
  return others * (mean + 1.96 * Math.sqrt((variance / own.length) * (1 - own.length / all)));
}

function scopeReports(
  read: readonly { readonly number: number; readonly zeroBytes: number }[],
  imageOf: (number: number) => OriginImage,
  dedupScopeOf: (number: number) => string,
  uniqueOf: ReadonlyMap<string, number>,
): ScopeReport[] {
  const scopes = new Map<string, { images: number; imageBytes: number; zeroBytes: number }>();
  for (const { number, zeroBytes } of read) {
    const sums = scopes.get(dedupScopeOf(number)) ?? { images: 0, imageBytes: 0, zeroBytes: 0 };
    sums.images += 1;
    sums.imageBytes += imageOf(number).imageBytes;
    sums.zeroBytes += zeroBytes;
    scopes.set(dedupScopeOf(number), sums);
  }
  return [...scopes]
    .map(([dedupScope, sums]) => ({ dedupScope, ...sums, uniqueBytes: uniqueOf.get(dedupScope) ?? 0 }))
    .toSorted((a, b) => b.imageBytes - a.imageBytes);
}

interface TableEntry {
  readonly bytes: number;
  /** The first image of the domain that had it. */
  readonly image: number;
  /** Images that use this copy: one, unless it is public. */
  readonly images: number;
  /** Another private image has the same chunk, and this one may not use it. */
  readonly isBehindBorder: boolean;
}

/** A domain that has a chunk. */
interface Holder {
  readonly dedupScope: number;
  readonly image: number;
  last: number;
  images: number;
  /** Another domain with the same chunk. */
  next: Holder | undefined;
}

const PUBLIC = 0;

export type DigestTable = ReturnType<typeof createDigestTable>;

/**
 * The chunks that a scan has seen. When there are too many, the table keeps only half of the digests, chosen by their
 * last bits, then a quarter, and so on. Every occurrence of a kept chunk is counted, so figures times 2^level are
 * unbiased. A chunk counts once for each private image that has it, as in the cache, unless it is public.
 * `dedupScopeOf` returns a small number for the domain of an image. 0 is the public domain. A chunk counts once towards
 * `maxChunks` for each domain that has it.
 */
export function createDigestTable(maxChunks: number, dedupScopeOf: (image: number) => number) {
  const chunks = new Map<number, Holder & { readonly bytes: number }>();
  let holderCount = 0;
  let level = 0;
  const keeps = (digest: number): boolean => digest % 2 ** level === 0;
  const raise = (): void => {
    level += 1;
    for (const [digest, first] of chunks) {
      if (keeps(digest)) continue;
      chunks.delete(digest);
      for (let holder: Holder | undefined = first; holder; holder = holder.next) holderCount -= 1;
    }
  };
  return {
    /** Whether chunks of this digest are kept now. */
    keeps,
    /** Adds a chunk of an image. All chunks of an image are added before those of the next. */
    add(digest: number, bytes: number, image: number): void {
      if (!keeps(digest)) return;
      const dedupScope = dedupScopeOf(image);
      const first = chunks.get(digest);
      let holder: Holder | undefined = first;
      while (holder && holder.dedupScope !== dedupScope) holder = holder.next;
      if (holder) {
        if (holder.last !== image) holder.images += 1;
        holder.last = image;
        return;
      }
      holderCount += 1;
      if (first) first.next = { dedupScope, image, last: image, images: 1, next: first.next };
      else chunks.set(digest, { bytes, dedupScope, image, last: image, images: 1, next: undefined });
      while (holderCount > maxChunks) raise();
    },
    /** Keeps half as many from now on. */
    raise,
    /** Each figure of kept chunks stands for 2^level of all. */
    get level(): number {
      return level;
    },
    /** Every chunk that Quarry would cache, once if it is public, and otherwise once for each image. */
    *entries(): IterableIterator<TableEntry> {
      for (const first of chunks.values()) {
        const holders: Holder[] = [];
        for (let holder: Holder | undefined = first; holder; holder = holder.next) holders.push(holder);
        const shared = holders.find(({ dedupScope }) => dedupScope === PUBLIC);
        const images = holders.reduce((sum, holder) => sum + holder.images, 0);
        if (shared) yield { bytes: first.bytes, image: shared.image, images, isBehindBorder: false };
        for (const each of shared ? [] : holders) {
          for (let copy = 0; copy < each.images; copy += 1)
            yield { bytes: first.bytes, image: each.image, images: 1, isBehindBorder: each !== first || copy > 0 };
        }
      }
    },
  };
}
