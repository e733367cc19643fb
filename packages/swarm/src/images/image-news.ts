import { makeGoneVoucher } from '@quarry/content';
import type { ImageLocator, PeerId } from '@quarry/content';
import {
  decodeImagesMessage,
  encodeImagesMessage,
  decodeGetKnownImages,
  decodeKnownImages,
  encodeGetKnownImages,
  encodeKnownImages,
  GET_KNOWN_IMAGES_BYTES,
} from '../protocol/image-messages.ts';
import type { ImageNews, RelayedNews } from '../protocol/image-messages.ts';
import { subscribeTo } from '../protocol/message.ts';
import { protocolLimits, topics, protocols } from '../protocol/protocols.ts';
import { SwarmError } from '../swarm-error.ts';
import { createAuthoredTable, createWithdrawals } from './withdrawals.ts';
import type { WithdrawnRecord, AuthoredEntry, AuthoredTable, GoneTable, WithdrawalsDeps } from './withdrawals.ts';
import type { ImagesOptions, ImageDeps } from './image-deps.ts';
import type { IndexedImage } from './record-index.ts';

/** Number of known announcements about private images. */
export interface ImageFigures {
  /** "I issue tickets for this image." */
  readonly here: number;
  /** "This image was deleted." */
  readonly gone: number;
}

/** Maximum number of members to remember per image and kind of announcement. */
const MAX_PER_IMAGE = 8;
/** Images that are added within this time are announced together. */
const ANNOUNCE_AFTER_MS = 100;
/** Time after the first connection. By then gossip works. */
const JOIN_MS = 2000;
const EXPIRE_EVERY_MS = 60_000;

/**
 * Announces which private images this node has, and which were deleted. Remembers the announcements of others, and
 * passes them on to new nodes.
 */
export interface ImageNewsKeeper {
  start(): void;
  /** A peer has connected. The first few are asked for earlier announcements. */
  peerReady(peer: PeerId): void;
  /** This node has an image, or another record of it. */
  appeared(image: IndexedImage): void;
  /** Members that issue tickets for the image, latest first. */
  announcers(locator: ImageLocator): readonly PeerId[];
  /** Whether the record was withdrawn: by this node, by a peer that it trusts, or by the publisher of the record. */
  isWithdrawn(image: Pick<IndexedImage, 'locator' | 'secret'>, record: WithdrawnRecord): boolean;
  /** Announces to the cluster that the image was deleted. */
  withdraw(locator: ImageLocator, secret: Uint8Array): Promise<void>;
  readonly figures: ImageFigures;
}

export interface ImageNewsDeps extends ImageDeps, WithdrawalsDeps {
  /** Own images have just been announced. */
  readonly onAnnounced: () => void;
}

export function createImageNews(deps: ImageNewsDeps, options: ImagesOptions): ImageNewsKeeper {
  const { network, clock, logger, index } = deps;
  const self = network.peerId;
  let serial = 0;
  const sizes = { maxPerAuthor: options.maxPerAuthor, maxPerImage: MAX_PER_IMAGE, nextSerial: () => (serial += 1) };
  const here = createAuthoredTable<undefined>({ ...sizes, maxEntries: options.maxHere });
  const gone = createAuthoredTable<Uint8Array>({ ...sizes, maxEntries: options.maxGone });
  const unannounced = new Set<ImageLocator>();
  let isStarted = false;
  let hasMet = false;
  let cancelAnnounce: (() => void) | undefined;

  const withdrawals = createWithdrawals(deps, gone, options);

  const publish = async (news: readonly ImageNews[]): Promise<void> => {
    const { maxImagesNews } = protocolLimits;
    for (let from = 0; from < news.length; from += maxImagesNews) {
      await network.publish(topics.images, encodeImagesMessage(news.slice(from, from + maxImagesNews)));
    }
  };
  const publishQuietly = (news: readonly ImageNews[]): void => {
    publish(news).catch((error: unknown) => {
      if (!deps.closing.aborted) logger.debug('cannot announce images', { error: String(error) });
    });
  };
  /** Stores the announcement like those of other nodes, so that it is passed on to new nodes. */
  const announceHere = (locator: ImageLocator): ImageNews => {
    const receivedAtMs = clock.now();
    const untilMs = receivedAtMs + options.hereTtlMs;
    here.put({ locator, author: self, value: undefined, receivedAtMs, untilMs });
    return { kind: 'here', locator, ttlMs: options.hereTtlMs };
  };
  const announceSoon = (locator: ImageLocator): void => {
    unannounced.add(locator);
    if (!isStarted || cancelAnnounce) return;
    cancelAnnounce = clock.after(ANNOUNCE_AFTER_MS, () => {
      cancelAnnounce = undefined;
      const known = [...unannounced].filter((one) => index.find(one)?.isOwnPrivate);
      unannounced.clear();
      publishQuietly(known.map(announceHere));
      deps.onAnnounced();
    });
  };
  /** Repeats all announcements of this node, because messages get lost, and new nodes have received nothing. */
  const publishAll = (): void => {
    const news: ImageNews[] = [];
    for (const image of index.all())
      if (image.isOwnPrivate && withdrawals.withdrawnOf(image).length < image.records.length)
        news.push(announceHere(image.locator));
    const sinceMs = clock.now() - options.hereTtlMs;
    for (const { author, locator, value, receivedAtMs } of gone.after(0, Infinity, clock.now())) {
      if (author === self && receivedAtMs >= sinceMs) news.push({ kind: 'gone', locator, voucher: value });
    }
    publishQuietly(news);
  };

  const receive = (author: PeerId, news: ImageNews, ageMs: number, isRelayed: boolean): void => {
    const receivedAtMs = clock.now() - ageMs;
    if (news.kind === 'gone')
      return withdrawals.receive({ locator: news.locator, author, value: news.voucher, receivedAtMs }, isRelayed);
    const untilMs = receivedAtMs + Math.min(news.ttlMs, options.hereTtlMs);
    if (author !== self && untilMs > clock.now())
      here.put({ locator: news.locator, author, value: undefined, receivedAtMs, untilMs }, { isRelayed });
  };
  const onNews = ({ author, ageMs, news }: RelayedNews): void => receive(author, news, ageMs, true);
  const earlier = createEarlierNews({ ...deps, here, gone, onNews }, options);
  const repeat = (everyMs: number, work: () => void): void => {
    clock.after(everyMs, () => {
      work();
      repeat(everyMs, work);
    });
  };

  return {
    start() {
      isStarted = true;
      subscribeTo(network, topics.images, decodeImagesMessage, {
        onMessage(all, author) {
          for (const news of all) receive(author, news, 0, false);
        },
      });
      earlier.serve();
      repeat(options.hereTtlMs / 3, publishAll);
      repeat(EXPIRE_EVERY_MS, () => {
        here.expire(clock.now());
        gone.expire(clock.now());
      });
      for (const { locator, isOwnPrivate } of index.all()) if (isOwnPrivate) announceSoon(locator);
    },
    peerReady(peer) {
      // Earlier announcements reached no node. Repeat them when the neighbours know which nodes take part in the topic.
      if (!hasMet) clock.after(JOIN_MS, publishAll);
      hasMet = true;
      earlier.peerReady(peer);
    },
    appeared(image) {
      if (withdrawals.appeared(image) && image.isOwnPrivate) announceSoon(image.locator);
    },
    announcers: (locator) => here.find(locator, clock.now()).map(({ author }) => author),
    isWithdrawn: (image, record) => withdrawals.isWithdrawn(image, record),
    async withdraw(locator, secret) {
      const voucher = makeGoneVoucher(secret, self);
      withdrawals.receive({ locator, author: self, value: voucher, receivedAtMs: clock.now() }, false);
      await publish([{ kind: 'gone', locator, voucher }]);
    },
    get figures() {
      return { here: here.size, gone: gone.size };
    },
  };
}

/** Passes earlier announcements about images on to new nodes. A new node asks the first peers that it connects to. */
interface EarlierNews {
  serve(): void;
  peerReady(peer: PeerId): void;
}

function createEarlierNews(
  deps: ImageDeps & {
    readonly here: AuthoredTable<undefined>;
    readonly gone: GoneTable;
    readonly onNews: (news: RelayedNews) => void;
  },
  options: ImagesOptions,
): EarlierNews {
  const { network, clock, logger, here, gone, closing: signal } = deps;
  let asked = 0;

  const answer = (after: number): Uint8Array => {
    const nowMs = clock.now();
    const { maxImagesNews: limit } = protocolLimits;
    const relayed = <T>(entry: AuthoredEntry<T>, news: ImageNews): RelayedNews & { readonly serial: number } => ({
      serial: entry.serial,
      author: entry.author,
      ageMs: Math.max(0, Math.round(nowMs - entry.receivedAtMs)),
      news,
    });
    const page = [
      ...gone
        .after(after, limit, nowMs)
        .map((entry) => relayed(entry, { kind: 'gone', locator: entry.locator, voucher: entry.value })),
      ...here
        .after(after, limit, nowMs)
        .map((entry) => relayed(entry, { kind: 'here', locator: entry.locator, ttlMs: options.hereTtlMs })),
    ]
      .sort((a, b) => a.serial - b.serial)
      .slice(0, limit);
    return encodeKnownImages({ next: page.length < limit ? 0 : (page.at(-1)?.serial ?? 0), news: page });
  };
  const ask = async (peer: PeerId): Promise<void> => {
    const maxPages = Math.ceil((options.maxGone + options.maxHere) / protocolLimits.maxImagesNews);
    for (let after = 0, pages = 0; pages < maxPages; pages += 1) {
      const bytes = await network.request(peer, protocols.knownImages, encodeGetKnownImages(after), {
        signal,
        maxBytes: protocolLimits.maxKnownImagesBytes,
      });
      const { next, news } = decodeKnownImages(bytes);
      for (const one of news) deps.onNews(one);
      if (next <= after) return;
      after = next;
    }
  };
  return {
    serve: () =>
      network.handle(protocols.knownImages, { maxRequestBytes: GET_KNOWN_IMAGES_BYTES }, async ({ peer, bytes }) => {
        const after = decodeGetKnownImages(bytes);
        if (!deps.admits(peer)) throw new SwarmError('SWARM_REFUSED', 'the peer asks too often');
        return answer(after);
      }),
    peerReady(peer) {
      if (asked >= options.newcomerAsks) return;
      asked += 1;
      ask(peer).catch((error: unknown) => {
        asked -= 1;
        if (!signal.aborted)
          logger.debug('cannot ask a peer for announcements of images', { peer, error: String(error) });
      });
    },
  };
}
