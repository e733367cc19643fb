import { imageLocator, imageSecret, makeImageProof, isImageProof } from '@quarry/content';
import type { ImageKey, ImageLocator, ImageReads, FinishedPack, PackId, PeerId, ReadTurn } from '@quarry/content';
import { protocols, protocolLimits } from '../protocol/protocols.ts';
import {
  decodeReaderAnswer,
  decodeReaderAsk,
  encodeReaderAnswer,
  encodeReaderAsk,
  MAX_READER_ANSWER_BYTES,
  MAX_READER_ASK_BYTES,
} from '../protocol/reader-messages.ts';
import type { ReaderAnswer, ReaderAsk } from '../protocol/reader-messages.ts';
import { askPeer, isReachable } from '../membership/lookup.ts';
import { createReaderChoice, rankDeciders } from './reader-choice.ts';
import type { ImageDeps } from './image-deps.ts';

export interface ImageReadersDeps extends ImageDeps {
  /** Whether the cluster has an origin budget. */
  readonly isLimited: () => boolean;
  /** Whether the image was withdrawn: then no node publishes it, and waiting for one is of no use. */
  readonly isGone: (image: ImageKey) => boolean;
}

/**
 * Makes one node read an image from its origin while the others wait. One member keeps, for each image, the name of the
 * reader: the first node that asked. A node that gives up on the reader asks to replace it, and only the first such
 * request succeeds. So a reader that dies costs one more read, not one for each waiting node.
 */
export interface ImageReaders extends Pick<ImageReads, 'awaitTurn'> {
  start(): void;
}

/**
 * Pause between two questions to a reader in milliseconds: the sum of both. A reader answers at most 200 questions a
 * second.
 */
const POLL_MS = 1000;
const POLL_MS_PER_MEMBER = 5;
/** Timeout of one question in milliseconds. */
const ANSWER_MS = 3000;
/**
 * Number of useless answers in a row after which a reader is replaced. A new reader answers "absent" until it learns
 * that it was chosen.
 */
const MAX_MISSES = 3;
/**
 * Timeout in milliseconds for the first bytes of a reader's packs, because a reader can claim packs that do not exist.
 * It is longer with an origin budget, for which a reader may wait a minute. Each further reader gets four times as
 * long, so that a slow origin gets few readers.
 */
const PACK_MS = 15_000;
const BUDGETED_PACK_MS = 75_000;
const MAX_PACK_MS = 600_000;
const MORE_PATIENCE = 4;
/** A reader that is slower than this, in bytes per second, gets help from one more node. */
const MIN_BYTES_PER_SECOND = 4_000_000;
/** Maximum number of members to ask for the reader. If none answers, this node decides alone. */
const MAX_DECIDERS = 3;

export function createImageReaders(deps: ImageReadersDeps): ImageReaders {
  const { network, clock, members, admits, isGone } = deps;
  const self = network.peerId;
  const choice = createReaderChoice(clock);
  const readings = createOwnReadings(deps);

  const answer = (peer: PeerId, ask: ReaderAsk): ReaderAnswer => {
    if (ask.kind === 'who')
      return { kind: 'reader', peer: choice.decide(ask.locator, { asker: peer, instead: ask.instead }) };
    return admits(peer) ? readings.answer(peer, ask) : { kind: 'absent' };
  };
  const ask = async (peer: PeerId, question: ReaderAsk, signal: AbortSignal): Promise<ReaderAnswer | undefined> => {
    const waiting = { timeoutMs: ANSWER_MS, signal };
    if (!(await isReachable(deps, peer, waiting))) return undefined;
    const bytes = encodeReaderAsk(question);
    const request = { ...waiting, protocol: protocols.reader, bytes, maxBytes: MAX_READER_ANSWER_BYTES };
    return askPeer(deps, peer, request, decodeReaderAnswer);
  };
  /**
   * The members to ask, best first. An untrusted node could name bad readers forever, so the next node decides after
   * each failed reader.
   */
  const decidersAfter = (failures: number, locator: ImageLocator): readonly PeerId[] => {
    const known = members();
    const ranked = rankDeciders(known, locator);
    if (known.some(({ isSeeder }) => isSeeder)) return ranked;
    const skipped = failures % ranked.length;
    return [...ranked.slice(skipped), ...ranked.slice(0, skipped)];
  };
  const findReader = async (
    locator: ImageLocator,
    { instead, failures }: { readonly instead: PeerId | undefined; readonly failures: number },
    signal: AbortSignal,
  ): Promise<PeerId> => {
    const trusted = new Set(members().flatMap(({ peer, isSeeder }) => (isSeeder ? [peer] : [])));
    let silent = 0;
    let isNamed = false;
    for (const peer of decidersAfter(failures, locator)) {
      const answered =
        peer === self
          ? { kind: 'reader' as const, peer: choice.decide(locator, { asker: self, instead }) }
          : await ask(peer, { kind: 'who', locator, instead }, signal);
      if (answered?.kind === 'reader') {
        // A node that names each asker would make all of them read, so a second one must agree.
        if (answered.peer !== self || trusted.has(peer) || isNamed) return answered.peer;
        isNamed = true;
      } else if ((silent += 1) >= MAX_DECIDERS) break;
    }
    return isNamed ? self : choice.decide(locator, { asker: self, instead });
  };

  /** Resolves when it makes no sense to wait for this reader any longer. */
  const follow = async (
    reader: PeerId,
    image: ImageKey,
    { signal, onPack, arrivedBytes, packMs }: Parameters<ImageReads['awaitTurn']>[1] & { readonly packMs: number },
  ): Promise<void> => {
    const beganMs = clock.now();
    const endMs = beganMs + 4 * packMs + (image.imageBytes / MIN_BYTES_PER_SECOND) * 1000;
    let arrivedAtMs = beganMs;
    let seenBytes = arrivedBytes();
    const locator = imageLocator(image);
    const proof = makeImageProof(imageSecret(image), self, reader);
    let knownPacks = 0;
    for (let misses = 0; misses < MAX_MISSES; ) {
      const answered =
        reader === self
          ? readings.progressOf(locator)
          : await ask(reader, { kind: 'progress', locator, proof, knownPacks }, signal);
      if (answered?.kind === 'reading') {
        const bytes = arrivedBytes();
        if (bytes > seenBytes) arrivedAtMs = clock.now();
        seenBytes = bytes;
        // Each pack is larger than the one before, and takes longer.
        const mostMs = Math.max(packMs, (arrivedAtMs - beganMs) / 2);
        const isLate = clock.now() - arrivedAtMs > mostMs || clock.now() > endMs;
        if (answered.idleMs > MAX_IDLE_MS || (isLate && reader !== self)) return;
        for (const pack of answered.packs) onPack(pack);
        knownPacks += answered.packs.length;
        misses = 0;
      } else misses += 1;
      await clock.sleep(POLL_MS + POLL_MS_PER_MEMBER * members().length, { signal });
    }
  };

  return {
    start() {
      const maxRequestBytes = MAX_READER_ASK_BYTES;
      network.handle(protocols.reader, { maxRequestBytes }, async ({ peer, bytes }) =>
        encodeReaderAnswer(answer(peer, decodeReaderAsk(bytes))),
      );
    },
    async awaitTurn(image, options) {
      const locator = imageLocator(image);
      let instead: PeerId | undefined;
      for (let failures = 0; !isGone(image); failures += 1) {
        const reader = await findReader(locator, { instead, failures }, options.signal);
        options.signal.throwIfAborted();
        if (reader === self && !readings.isReading(locator)) return readings.begin(image);
        const firstMs = deps.isLimited() ? BUDGETED_PACK_MS : PACK_MS;
        const packMs = Math.min(MAX_PACK_MS, firstMs * MORE_PATIENCE ** failures);
        await follow(reader, image, { ...options, packMs });
        instead = reader;
      }
      return readings.begin(image);
    },
  };
}

/** The images that this node reads from their origins, or has just published. */
export interface OwnReadings {
  begin(image: ImageKey): ReadTurn;
  isReading(locator: ImageLocator): boolean;
  /** The progress, without packs. */
  progressOf(locator: ImageLocator): ReaderAnswer;
  /** Answers another node that waits for the image. It must prove that it knows the key. */
  answer(peer: PeerId, ask: ReaderAsk & { readonly kind: 'progress' }): ReaderAnswer;
}

interface Reading {
  readonly secret: Uint8Array;
  packs: readonly PackId[];
  /** When the read last made progress; undefined while it waits for the origin budget. */
  movedAtMs: number | undefined;
  /** When another node last asked for its progress. */
  askedAtMs: number;
  hasEnded: boolean;
}

/** Time without progress, in milliseconds, after which a reader is replaced. */
export const MAX_IDLE_MS = 30_000;
/** Additional time for the origin to send its first bytes, in milliseconds: a busy Glance must not get more readers. */
const FIRST_BYTES_MS = 60_000;
/** How long a node counts as waiting after its last question, in milliseconds. */
const AWAITED_MS = 15_000;

function createOwnReadings(deps: ImageDeps): OwnReadings {
  const { store, clock } = deps;
  const self = deps.network.peerId;
  const readings = new Map<ImageLocator, Reading>();
  /** Used for unknown images, so that the answer takes the same time. */
  const randomSecret = deps.random.bytes(32);

  const progress = ({ movedAtMs = clock.now() }: Reading, packs: readonly FinishedPack[]): ReaderAnswer => ({
    kind: 'reading',
    idleMs: Math.floor(Math.max(0, clock.now() - movedAtMs)),
    packs,
  });
  const finishedPacks = ({ packs }: Reading, knownPacks: number): FinishedPack[] => {
    const finished: FinishedPack[] = [];
    for (const id of packs.slice(knownPacks, knownPacks + protocolLimits.maxReaderPacks)) {
      const access = store.access(id);
      if (access === undefined || access.kind === 'closed') break; // it is being written
      finished.push({ id, secret: access.kind === 'secret' ? access.secret : undefined });
    }
    return finished;
  };
  return {
    begin(image) {
      const locator = imageLocator(image);
      const reading: Reading = {
        secret: imageSecret(image),
        packs: [],
        movedAtMs: undefined,
        askedAtMs: -Infinity,
        hasEnded: false,
      };
      for (const [other, { hasEnded, movedAtMs = 0 }] of readings)
        if (hasEnded && clock.now() - movedAtMs > MAX_IDLE_MS) readings.delete(other);
      readings.set(locator, reading);
      return {
        progress(packs) {
          reading.packs = packs;
          reading.movedAtMs = clock.now() + (reading.movedAtMs === undefined ? FIRST_BYTES_MS : 0);
        },
        isAwaited: () => clock.now() - reading.askedAtMs < AWAITED_MS,
        end({ isPublished }) {
          if (reading.hasEnded) return;
          reading.hasEnded = true;
          reading.movedAtMs = clock.now();
          // Nodes that wait find a published image by themselves. Until then they must not take this node's place.
          if (!isPublished && readings.get(locator) === reading) readings.delete(locator);
        },
      };
    },
    isReading: (locator) => readings.get(locator)?.hasEnded === false,
    progressOf(locator) {
      const reading = readings.get(locator);
      return reading ? progress(reading, []) : { kind: 'absent' };
    },
    answer(peer, { locator, proof, knownPacks }) {
      const reading = readings.get(locator);
      const knowsKey = isImageProof(proof, reading?.secret ?? randomSecret, peer, self);
      if (!reading || !knowsKey) return { kind: 'absent' };
      reading.askedAtMs = clock.now();
      return progress(reading, finishedPacks(reading, knownPacks));
    },
  };
}
