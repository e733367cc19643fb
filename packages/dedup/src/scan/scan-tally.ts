import type { OriginImage } from '@quarry/content';

export interface ScanFailure {
  readonly image: string;
  readonly code: string;
  readonly message: string;
}

/** The result of a scan. All sizes are uncompressed. */
export interface ScanReport {
  /** Number of images that were found, selected for the scan, and read. */
  readonly images: { readonly found: number; readonly chosen: number; readonly read: number };
  /** Total size of all images found. `readBytes` covers only the images that were read. */
  readonly foundBytes: number;
  readonly readBytes: number;
  readonly zeroBytes: number;
  /** Number of chunks that are not all zeros. */
  readonly chunks: number;
  readonly fixedImages: number;
  /**
   * Bytes that Quarry would cache for the images that were read. `uniqueBytesError` is the sampling error at 95%
   * confidence.
   */
  readonly uniqueBytes: number;
  readonly uniqueBytesError: number;
  /** The portion of `uniqueBytes` that belongs to only one image. */
  readonly ownBytes: number;
  /** Like `uniqueBytes`, but for all images found. This is a range if only some of them were read. */
  readonly allUniqueBytes: { readonly least: number; readonly most: number };
  /**
   * Data that is duplicated across private images and cached more than once. This is an upper bound, because the scan
   * ignores chunks that a shelved snapshot borrows from its private base image.
   */
  readonly behindBordersBytes: number;
  /** Sampling interval: one in this many chunks is counted, selected by digest. */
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
  /** Deduplicated size of the images in this dedup scope. Public chunks count only toward the public scope. */
  readonly uniqueBytes: number;
}

interface Tallied {
  readonly zeroBytes: number;
  readonly chunks: number;
  readonly chunker: string;
  /** Chunk sizes, keyed by digest. */
  readonly list: ReadonlyMap<number, number>;
}

/** Accumulates scan results. Each image is added after it has been read in full. */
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
      const scale = 2 ** table.level;
      const ownBytes = new Map<number, number>();
      const uniqueOf = new Map<string, number>();
      let unique = 0;
      let privateDuplicates = 0;
      let squares = 0;
      for (const { bytes, image, images, isPrivateDuplicate } of table.entries()) {
        unique += bytes;
        squares += bytes ** 2;
        if (isPrivateDuplicate) privateDuplicates += bytes;
        uniqueOf.set(dedupScopeOf(image), (uniqueOf.get(dedupScopeOf(image)) ?? 0) + bytes * scale);
        if (images === 1) ownBytes.set(image, (ownBytes.get(image) ?? 0) + bytes * scale);
      }
      const own = read.map(({ number }) => ownBytes.get(number) ?? 0);
      return {
        images: { found: options.all.length, chosen, read: read.length },
        foundBytes: options.all.reduce((sum, image) => sum + image.imageBytes, 0),
        readBytes: read.reduce((sum, { number }) => sum + imageOf(number).imageBytes, 0),
        zeroBytes: read.reduce((sum, { zeroBytes }) => sum + zeroBytes, 0),
        chunks,
        fixedImages,
        uniqueBytes: unique * scale,
        // Chunks are sampled independently, so variance = (1 - p) / p² × the sum of the squared sizes in the sample.
        uniqueBytesError: 1.96 * Math.sqrt(squares * (scale - 1) * scale),
        ownBytes: own.reduce((sum, bytes) => sum + bytes, 0),
        allUniqueBytes: { least: unique * scale, most: unique * scale + upperBoundForUnread(own, options.all.length) },
        behindBordersBytes: privateDuplicates * scale,
        keptOneIn: scale,
        scopes: scopeReports(read, imageOf, dedupScopeOf, uniqueOf),
        failures,
        seconds,
      };
    },
  };
}

/**
 * Returns an upper bound, at 97.5% confidence, for the data that the unread images add. On average, an unread image
 * adds no more than the unshared data of an image that was read.
 */
function upperBoundForUnread(own: readonly number[], all: number): number {
  const others = all - own.length;
  if (others === 0 || own.length === 0) return 0;
  const mean = own.reduce((sum, bytes) => sum + bytes, 0) / own.length;
  if (own.length === 1) return others * 2.96 * mean; // a single sample has no variance estimate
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
  /** The first image in the dedup scope that contained the chunk. */
  readonly image: number;
  /** Number of images that use this cached chunk, which is 1 unless the chunk is public. */
  readonly images: number;
  /** True if this entry duplicates a chunk of another private image. */
  readonly isPrivateDuplicate: boolean;
}

/** A dedup scope that contains a chunk. */
interface Holder {
  readonly dedupScope: number;
  readonly image: number;
  last: number;
  images: number;
  /** The next dedup scope that contains the same chunk. */
  next: Holder | undefined;
}

const PUBLIC = 0;

export type DigestTable = ReturnType<typeof createDigestTable>;

/**
 * Tracks the chunks that a scan has seen. Each time there are too many, the table halves its sampling rate, selecting
 * digests by their low bits. Every occurrence of a sampled chunk is counted, so multiplying a total by 2^level gives an
 * unbiased estimate. A chunk that is not public counts once for each private image that contains it, as it does in
 * the cache unless a snapshot borrows it.
 *
 * `dedupScopeOf` maps an image to a small number that identifies its dedup scope, where 0 is the public scope. A chunk
 * counts toward `maxChunks` once for each dedup scope that contains it.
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
    /** Whether chunks with this digest are currently sampled. */
    keeps,
    /** Adds a chunk of an image. All chunks of one image must be added before those of the next. */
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
    /** Halves the sampling rate. */
    raise,
    /** Each sampled chunk represents 2^level chunks. */
    get level(): number {
      return level;
    },
    /** Yields every chunk that Quarry would cache: once if it is public, and otherwise once per image. */
    *entries(): IterableIterator<TableEntry> {
      for (const first of chunks.values()) {
        const holders: Holder[] = [];
        for (let holder: Holder | undefined = first; holder; holder = holder.next) holders.push(holder);
        const shared = holders.find(({ dedupScope }) => dedupScope === PUBLIC);
        const images = holders.reduce((sum, holder) => sum + holder.images, 0);
        if (shared) yield { bytes: first.bytes, image: shared.image, images, isPrivateDuplicate: false };
        for (const each of shared ? [] : holders) {
          for (let copy = 0; copy < each.images; copy += 1)
            yield { bytes: first.bytes, image: each.image, images: 1, isPrivateDuplicate: each !== first || copy > 0 };
        }
      }
    },
  };
}
