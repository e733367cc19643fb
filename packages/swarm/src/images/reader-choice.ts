import type { ImageLocator, PackId, PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { memberKey, pieceScore } from '../scheduler/rendezvous.ts';
import { setRecent } from '../peer-limits.ts';

/** Chooses for other nodes which of them reads an image from its origin. */
export interface ReaderChoice {
  decide(locator: ImageLocator, question: ReaderQuestion): PeerId;
}

export interface ReaderQuestion {
  readonly asker: PeerId;
  /** The reader that the asker has given up on. */
  readonly instead: PeerId | undefined;
  /** Whether the asker itself was replaced a short while ago: a broken member must not take each reader's place. */
  readonly wasReplaced?: boolean;
}

/** Returns the node that reads the image from now on. */
export function chooseReader(
  current: PeerId | undefined,
  { asker, instead, wasReplaced = false }: ReaderQuestion,
): PeerId {
  return current === undefined || (current === instead && !wasReplaced) ? asker : current;
}

/**
 * The members that can choose the reader of an image, best first: seeders, then nodes. Nodes that know the same members
 * ask the same one.
 */
export function rankDeciders(
  members: readonly { readonly peer: PeerId; readonly isSeeder: boolean }[],
  locator: ImageLocator,
): readonly PeerId[] {
  const scoreOf = (peer: PeerId): number => pieceScore(memberKey(peer, locator as string as PackId), 0);
  return [...members]
    .sort((a, b) => Number(b.isSeeder) - Number(a.isSeeder) || scoreOf(b.peer) - scoreOf(a.peer))
    .map(({ peer }) => peer);
}

/** Maximum number of images whose readers are remembered. */
const MAX_READERS = 16_384;
/** Time in milliseconds until a reader that was replaced may take the place of another one. */
const REPLACED_MS = 60_000;

export function createReaderChoice(clock: Clock): ReaderChoice {
  /** The latest last. */
  const readers = new Map<ImageLocator, { readonly peer: PeerId; readonly replacedAtMs: Map<PeerId, number> }>();
  return {
    decide(locator, question) {
      const { peer: current, replacedAtMs = new Map<PeerId, number>() } = readers.get(locator) ?? {};
      for (const [peer, atMs] of replacedAtMs) if (clock.now() - atMs >= REPLACED_MS) replacedAtMs.delete(peer);
      const peer = chooseReader(current, { ...question, wasReplaced: replacedAtMs.has(question.asker) });
      if (current !== undefined && peer !== current) replacedAtMs.set(current, clock.now());
      setRecent(readers, locator, { peer, replacedAtMs }, MAX_READERS);
      return peer;
    },
  };
}
