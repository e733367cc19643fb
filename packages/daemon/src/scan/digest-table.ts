interface TableEntry {
  readonly bytes: number;
  /** The first image that had it. */
  readonly image: number;
  /** Images of the domain that have it, or all images if it is public. */
  readonly images: number;
  /** Another project has the same chunk, and this one may not use it. */
  readonly isBehindBorder: boolean;
}

/** A domain that has a chunk. */
interface Holder {
  readonly domain: number;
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
 * unbiased. A chunk counts once in each domain that has it, as in the store. Public chunks belong to all domains.
 * `domainOf` returns a small number for the domain of an image. 0 is the public domain. A chunk counts once towards
 * `maxChunks` for each domain that has it.
 */
export function createDigestTable(maxChunks: number, domainOf: (image: number) => number) {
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
      const domain = domainOf(image);
      const first = chunks.get(digest);
      let holder: Holder | undefined = first;
      while (holder && holder.domain !== domain) holder = holder.next;
      if (holder) {
        if (holder.last !== image) holder.images += 1;
        holder.last = image;
        return;
      }
      holderCount += 1;
      if (first) first.next = { domain, image, last: image, images: 1, next: first.next };
      else chunks.set(digest, { bytes, domain, image, last: image, images: 1, next: undefined });
      while (holderCount > maxChunks) raise();
    },
    /** Keeps half as many from now on. */
    raise,
    /** Each figure of kept chunks stands for 2^level of all. */
    get level(): number {
      return level;
    },
    /** Every chunk that Quarry would store, once in each domain. */
    *entries(): IterableIterator<TableEntry> {
      for (const first of chunks.values()) {
        const holders: Holder[] = [];
        for (let holder: Holder | undefined = first; holder; holder = holder.next) holders.push(holder);
        const shared = holders.find(({ domain }) => domain === PUBLIC);
        const images = holders.reduce((sum, holder) => sum + holder.images, 0);
        if (shared) yield { bytes: first.bytes, image: shared.image, images, isBehindBorder: false };
        else for (const each of holders) yield { ...each, bytes: first.bytes, isBehindBorder: each !== first };
      }
    },
  };
}
