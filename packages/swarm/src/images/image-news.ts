import { isGoneVoucher, makeGoneVoucher } from '@quarry/content';
import type { ImageLocator } from '@quarry/content';
import type { Clock, Logger } from '@quarry/runtime';
import type { Network, PeerId } from '../ports/network.ts';
import { decodeImagesMessage, encodeImagesMessage } from '../protocol/image-messages.ts';
import type { ImageNews } from '../protocol/image-messages.ts';
import { subscribeTo } from '../protocol/message.ts';
import { protocolLimits } from '../protocol/protocol-limits.ts';
import { topics } from '../protocol/protocol-names.ts';
import { SwarmError } from '../swarm-error.ts';
import { createAuthoredTable, createWithdrawals } from './withdrawals.ts';
import type { WithdrawnRecord } from './withdrawals.ts';
import { createEarlierNews } from './earlier-news.ts';
import type { ImagesOptions } from './images-options.ts';
import type { IndexedImage, RecordIndex } from './record-index.ts';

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
  stop(): void;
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

export interface ImageNewsDeps {
  readonly network: Network;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly index: RecordIndex;
  /** Whether this node believes the peer that an image was deleted, whoever published it. */
  readonly trusts: (peer: PeerId) => boolean;
  /** Records of an image that this node has were withdrawn. Called once for each record. */
  readonly onGone: (image: IndexedImage, publishers: readonly Uint8Array[], author: PeerId) => void;
  /** A peer that this node need not believe says that an image was deleted. It knows the key of the image. */
  readonly onDoubted: (image: IndexedImage, author: PeerId) => void;
  /** Own images have just been announced. */
  readonly onAnnounced: () => void;
  /** Whether the peer may ask now; takes one of what it may ask for. */
  readonly admits: (peer: PeerId) => boolean;
}

export function createImageNews(deps: ImageNewsDeps, options: ImagesOptions): ImageNewsKeeper {
  const { network, clock, logger, index } = deps;
  const self = network.peerId;
  let serial = 0;
  const sizes = { maxPerAuthor: options.maxPerAuthor, maxPerImage: MAX_PER_IMAGE, nextSerial: () => (serial += 1) };
  const here = createAuthoredTable<undefined>({ ...sizes, maxEntries: options.maxHere });
  const gone = createAuthoredTable<Uint8Array>({ ...sizes, maxEntries: options.maxGone });
  const unannounced = new Set<ImageLocator>();
  const stopping = new AbortController();
  const stops: (() => void)[] = [];
  let isStarted = false;
  let hasMet = false;
  let cancelAnnounce: (() => void) | undefined;

  const withdrawals = createWithdrawals({ ...deps, self, gone });

  const publish = async (news: readonly ImageNews[]): Promise<void> => {
    const { maxImagesNews } = protocolLimits;
    for (let from = 0; from < news.length; from += maxImagesNews) {
      await network.publish(topics.images, encodeImagesMessage(news.slice(from, from + maxImagesNews)));
    }
  };
  const publishQuietly = (news: readonly ImageNews[]): void => {
    publish(news).catch((error: unknown) => {
      if (!stopping.signal.aborted) logger.debug('cannot announce images', { error: String(error) });
    });
  };
  /** Stores the announcement like those of other nodes, so that it is passed on to new nodes. */
  const announceHere = (locator: ImageLocator): ImageNews => {
    const heardAtMs = clock.now();
    const untilMs = heardAtMs + options.hereTtlMs;
    here.put({ locator, author: self, value: undefined, heardAtMs, untilMs });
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
    for (const { author, locator, value, heardAtMs } of gone.after(0, Infinity, clock.now())) {
      if (author === self && heardAtMs >= sinceMs) news.push({ kind: 'gone', locator, voucher: value });
    }
    publishQuietly(news);
  };

  const receive = (author: PeerId, news: ImageNews, ageMs: number, isRelayed: boolean): void => {
    const heardAtMs = clock.now() - ageMs;
    if (news.kind === 'here') {
      if (author === self) return;
      const untilMs = heardAtMs + Math.min(news.ttlMs, options.hereTtlMs);
      if (untilMs > clock.now())
        here.put({ locator: news.locator, author, value: undefined, heardAtMs, untilMs }, { isRelayed });
      return;
    }
    const { locator, voucher } = news;
    const image = index.find(locator);
    if (image && !isGoneVoucher(voucher, image.secret, author)) {
      logger.warn('ignored a message that an image was deleted, because the sender does not have the image', {
        peer: author,
      });
      return;
    }
    const untilMs = heardAtMs + options.goneMs;
    if (untilMs <= clock.now()) return;
    const isBelieved = withdrawals.take({ locator, author, value: voucher, heardAtMs, untilMs }, { isRelayed }, image);
    if (image && !isBelieved) deps.onDoubted(image, author);
  };
  const earlier = createEarlierNews(
    {
      ...deps,
      here,
      gone,
      onNews: ({ author, ageMs, news }) => receive(author, news, ageMs, true),
      signal: stopping.signal,
    },
    options,
  );
  const repeat = (everyMs: number, work: () => void): void => {
    let cancel = clock.after(everyMs, function again() {
      work();
      cancel = clock.after(everyMs, again);
    });
    stops.push(() => cancel());
  };

  return {
    start() {
      isStarted = true;
      stops.push(
        subscribeTo(network, topics.images, decodeImagesMessage, {
          onMessage(all, author) {
            for (const news of all) receive(author, news, 0, false);
          },
        }),
        earlier.serve(),
      );
      repeat(options.hereTtlMs / 3, publishAll);
      repeat(EXPIRE_EVERY_MS, () => {
        here.expire(clock.now());
        gone.expire(clock.now());
      });
      for (const { locator, isOwnPrivate } of index.all()) if (isOwnPrivate) announceSoon(locator);
    },
    stop() {
      stopping.abort(new SwarmError('SWARM_CLOSED', 'the swarm is closing'));
      cancelAnnounce?.();
      for (const stop of stops.splice(0)) stop();
    },
    peerReady(peer) {
      // Earlier announcements reached no node. Repeat them when the neighbours know which nodes take part in the topic.
      if (!hasMet) stops.push(clock.after(JOIN_MS, publishAll));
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
      const heardAtMs = clock.now();
      const untilMs = heardAtMs + options.goneMs;
      withdrawals.take({ locator, author: self, value: voucher, heardAtMs, untilMs }, {}, index.find(locator));
      await publish([{ kind: 'gone', locator, voucher }]);
    },
    get figures() {
      return { here: here.size, gone: gone.size };
    },
  };
}
