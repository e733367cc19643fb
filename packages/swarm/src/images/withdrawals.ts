import { isGoneVoucher } from '@quarry/content';
import type { ImageLocator, PeerId } from '@quarry/content';
import { publicKeyOfPeer } from '../network/addresses.ts';
import type { BaseDeps } from '../scope.ts';
import { isSameKey } from './record-index.ts';
import type { IndexedImage, RecordIndex } from './record-index.ts';
import type { ImagesOptions } from './image-deps.ts';

/** The facts about a record that decide whether it was withdrawn. */
export type WithdrawnRecord = Omit<IndexedImage['records'][number], 'manifest'>;

/** Announcements that an image was deleted. The value is a voucher, which only a node that knows the image can make. */
export type GoneTable = AuthoredTable<Uint8Array>;

/** Decides which records were withdrawn: by this node, by a peer that it trusts, or by the publisher of the record. */
export interface Withdrawals {
  isWithdrawn(image: Pick<IndexedImage, 'locator' | 'secret'>, record: WithdrawnRecord): boolean;
  withdrawnOf(image: IndexedImage): IndexedImage['records'];
  /** Checks and remembers an announcement, and reports the records of this node that it withdraws. */
  receive(entry: Omit<AuthoredEntry<Uint8Array>, 'serial' | 'untilMs'>, isRelayed: boolean): void;
  /** Applies earlier announcements to a new image. Returns false if all its records were withdrawn. */
  appeared(image: IndexedImage): boolean;
}

export interface WithdrawalsDeps extends BaseDeps {
  readonly index: RecordIndex;
  /** Whether the peer may withdraw the records of any publisher. */
  readonly trusts: (peer: PeerId) => boolean;
  /** Records of an image that this node has were withdrawn. Called once for each record. */
  readonly onGone: (image: IndexedImage, publishers: readonly Uint8Array[], author: PeerId) => void;
  /** An untrusted peer that knows the key of an image announces its deletion. */
  readonly onDoubted: (image: IndexedImage, author: PeerId) => void;
}

export function createWithdrawals(deps: WithdrawalsDeps, gone: GoneTable, { goneMs }: ImagesOptions): Withdrawals {
  const { clock, logger } = deps;
  const self = deps.network.peerId;
  const isWithdrawnBy = (
    { author, value, receivedAtMs }: AuthoredEntry<Uint8Array>,
    secret: Uint8Array,
    { publisher, publishedAtMs, isPublic }: WithdrawnRecord,
  ): boolean => {
    // A public image may be published again. A snapshot never comes back: its record may only be late.
    if (isPublic && publishedAtMs > clock.wallMs() - (clock.now() - receivedAtMs)) return false;
    const mayWithdraw = author === self || deps.trusts(author) || isKeyOf(publisher, author);
    return mayWithdraw && isGoneVoucher(value, secret, author);
  };
  const isWithdrawn: Withdrawals['isWithdrawn'] = ({ locator, secret }, record) =>
    gone.find(locator, clock.now()).some((entry) => isWithdrawnBy(entry, secret, record));
  const withdrawnOf = (image: IndexedImage): IndexedImage['records'] =>
    image.records.filter((record) => isWithdrawn(image, record));
  const report = (image: IndexedImage, records: IndexedImage['records'], author: PeerId): void => {
    const publishers = records.map(({ publisher }) => publisher);
    if (publishers.length > 0) deps.onGone(image, publishers, author);
  };
  return {
    isWithdrawn,
    withdrawnOf,
    receive(entry, isRelayed) {
      const { locator, author: peer, value } = entry;
      const image = deps.index.find(locator);
      if (image && !isGoneVoucher(value, image.secret, peer)) {
        logger.warn('ignored a message that an image was deleted, because the sender does not have the image', {
          peer,
        });
        return;
      }
      const untilMs = entry.receivedAtMs + goneMs;
      if (untilMs <= clock.now()) return;
      const before = image ? withdrawnOf(image) : [];
      gone.put({ ...entry, untilMs }, { isRelayed });
      if (!image) return;
      const fresh = withdrawnOf(image).filter((record) => !before.includes(record));
      report(image, fresh, peer);
      const isOwn = peer === self && !isRelayed;
      if (!isOwn && fresh.length + before.length === 0) deps.onDoubted(image, peer);
    },
    appeared(image) {
      const { locator, secret, records } = image;
      // With the key of the image this node can detect forged announcements.
      for (const { author, value } of gone.find(locator, clock.now())) {
        if (!isGoneVoucher(value, secret, author)) gone.remove(locator, author);
      }
      for (const entry of gone.find(locator, clock.now())) {
        const withdrawn = records.filter((record) => isWithdrawnBy(entry, secret, record));
        report(image, withdrawn, entry.author);
        if (withdrawn.length === records.length) return false;
      }
      return true;
    },
  };
}

function isKeyOf(publicKey: Uint8Array, peer: PeerId): boolean {
  try {
    return isSameKey(publicKey, publicKeyOfPeer(peer));
  } catch {
    return false; // A peer id without a key cannot be a publisher.
  }
}

export interface AuthoredEntry<T> {
  readonly locator: ImageLocator;
  readonly author: PeerId;
  readonly value: T;
  readonly receivedAtMs: number;
  readonly untilMs: number;
  /** Grows with each entry. The next page begins after it. */
  readonly serial: number;
}

/**
 * Announcements of members about images: one entry per image and member, until it expires. If the table is full, a
 * member with more than its share loses its own oldest entry, and otherwise the oldest entry of all goes. So a single
 * member cannot displace the entries of others. Pure: the time is passed in.
 */
export interface AuthoredTable<T> {
  /** Returns false if there is no room. Relayed entries do not replace others. */
  put(
    entry: Pick<AuthoredEntry<T>, 'locator' | 'author' | 'value' | 'receivedAtMs' | 'untilMs'>,
    options?: { readonly isRelayed?: boolean },
  ): boolean;
  /** Latest first, without expired entries. */
  find(locator: ImageLocator, nowMs: number): readonly AuthoredEntry<T>[];
  remove(locator: ImageLocator, author: PeerId): void;
  /** Returns up to `limit` entries after `serial`, in the order of their serials. */
  after(serial: number, limit: number, nowMs: number): readonly AuthoredEntry<T>[];
  expire(nowMs: number): void;
  readonly size: number;
}

export function createAuthoredTable<T>(options: {
  readonly maxEntries: number;
  readonly maxPerAuthor: number;
  /** Maximum number of members to remember per image. */
  readonly maxPerImage: number;
  readonly nextSerial: () => number;
}): AuthoredTable<T> {
  const { maxEntries, maxPerAuthor, maxPerImage } = options;
  /** In the order of the serials, like all maps below. An updated entry moves to the end. */
  const entries = new Map<number, AuthoredEntry<T>>();
  const byLocator = new Map<ImageLocator, Map<PeerId, number>>();
  const byAuthor = new Map<PeerId, Set<number>>();

  const drop = (serial: number): void => {
    const entry = entries.get(serial);
    if (!entry) return;
    entries.delete(serial);
    const authors = byLocator.get(entry.locator);
    if (authors?.delete(entry.author) && authors.size === 0) byLocator.delete(entry.locator);
    const serials = byAuthor.get(entry.author);
    if (serials?.delete(serial) && serials.size === 0) byAuthor.delete(entry.author);
  };
  const oldestOf = (serials: Iterable<number> | undefined): number | undefined => {
    for (const serial of serials ?? []) return serial;
    return undefined;
  };
  /** Whether the author has at least an equal share of the table. */
  const hasShare = (author: PeerId): boolean =>
    (byAuthor.get(author)?.size ?? 0) >= Math.max(1, maxEntries / Math.max(1, byAuthor.size));
  /** Makes room for one entry. Returns false if a relayed entry would replace another one. */
  const makeRoom = (locator: ImageLocator, author: PeerId, isRelayed: boolean): boolean => {
    const crowded = [
      { isFull: (byAuthor.get(author)?.size ?? 0) >= maxPerAuthor, oldest: () => oldestOf(byAuthor.get(author)) },
      {
        isFull: (byLocator.get(locator)?.size ?? 0) >= maxPerImage,
        oldest: () => oldestOf(byLocator.get(locator)?.values()),
      },
      {
        isFull: entries.size >= maxEntries,
        oldest: () => oldestOf(hasShare(author) ? byAuthor.get(author) : entries.keys()),
      },
    ].filter(({ isFull }) => isFull);
    if (isRelayed && crowded.length > 0) return false;
    for (const { oldest } of crowded) {
      const serial = oldest();
      if (serial !== undefined) drop(serial);
    }
    return true;
  };

  return {
    put(entry, { isRelayed = false } = {}) {
      const { locator, author } = entry;
      const known = byLocator.get(locator)?.get(author);
      if (known !== undefined) {
        if (isRelayed) return true; // The author's own message counts.
        drop(known);
      }
      if (!makeRoom(locator, author, isRelayed)) return false;
      const serial = options.nextSerial();
      entries.set(serial, { ...entry, serial });
      byLocator.set(locator, (byLocator.get(locator) ?? new Map<PeerId, number>()).set(author, serial));
      byAuthor.set(author, (byAuthor.get(author) ?? new Set<number>()).add(serial));
      return true;
    },
    find(locator, nowMs) {
      const serials = [...(byLocator.get(locator)?.values() ?? [])].reverse();
      return serials.flatMap((serial) => entries.get(serial) ?? []).filter(({ untilMs }) => untilMs > nowMs);
    },
    remove(locator, author) {
      const serial = byLocator.get(locator)?.get(author);
      if (serial !== undefined) drop(serial);
    },
    after(serial, limit, nowMs) {
      const page: AuthoredEntry<T>[] = [];
      for (const entry of entries.values()) {
        if (entry.serial <= serial || entry.untilMs <= nowMs) continue;
        if (page.length >= limit) break;
        page.push(entry);
      }
      return page;
    },
    expire(nowMs) {
      for (const { serial, untilMs } of entries.values()) if (untilMs <= nowMs) drop(serial);
    },
    get size() {
      return entries.size;
    },
  };
}
