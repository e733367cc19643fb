import { imageKeyOf, imageLocator, openParts, SEAL_NONCE_BYTES, sealParts } from '@quarry/content';
import type { ImageKey, ImageLocator, ImageParts } from '@quarry/content';
import type { PeerId } from '../ports/network.ts';
import { protocolLimits } from '../protocol/protocol-limits.ts';
import { protocols } from '../protocol/protocol-names.ts';
import { decodeSealedAsk, encodeSealedAsk, MAX_SEALED_ASK_BYTES, SEALED_KEPT } from '../protocol/reader-messages.ts';
import type { SealedAsk } from '../protocol/reader-messages.ts';
import { askPeer, firstOf, isReachable } from '../membership/lookup.ts';
import type { LookupDeps } from '../membership/lookup.ts';
import { rankDeciders } from './reader-choice.ts';

/** Keeps sealed parts of private images for other nodes. This node cannot read them. */
export interface SealedStore {
  /** Replaces what the same author gave for this image. Resolves to false if there is no room. */
  put(locator: ImageLocator, author: PeerId, sealed: Uint8Array): Promise<boolean>;
  /** The parts that different authors gave for the image, latest first: number `index`, from 0. */
  find(locator: ImageLocator, index: number): Promise<Uint8Array | undefined>;
}

/**
 * Keeps it known what a private image consists of when its host dies. The host gives the parts of the image to a few other
 * nodes, sealed with a key that is derived from what Glance shows to callers that may read the image.
 */
export interface SealedImages {
  start(): void;
  stop(): void;
  /** Gives the parts to other nodes. Resolves to how many keep them. */
  share(parts: ImageParts, waiting: Waiting): Promise<number>;
  /** Asks the nodes that should have the parts. */
  find(key: ImageKey, waiting: Waiting): Promise<ImageParts | undefined>;
}

interface Waiting {
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Nodes that are given the parts of an image: seeders first. All nodes choose the same ones, and so find them again. */
const KEEPERS = 3;
/** Nodes that are asked. It is more than `KEEPERS`, because the members may have changed. */
const ASKED = 5;
/** Versions by different authors that are tried for each node. */
const VERSIONS = 3;

export function createSealedImages(
  deps: {
    readonly lookups: LookupDeps;
    /** This node and all members that it knows. */
    readonly members: () => readonly { readonly peer: PeerId; readonly isSeeder: boolean }[];
    /** Whether the peer may send a request now. Each call uses up one of its requests. */
    readonly admits: (peer: PeerId) => boolean;
  },
  handlers: { readonly sealed: SealedStore | undefined },
): SealedImages {
  const { lookups } = deps;
  const { network, random, logger } = lookups;
  let stop = (): void => {};

  const keepersOf = (locator: ImageLocator, count: number): readonly PeerId[] =>
    rankDeciders(deps.members(), locator)
      .filter((peer) => peer !== network.peerId)
      .slice(0, count);
  const answer = async (peer: PeerId, ask: SealedAsk): Promise<Uint8Array> => {
    const { sealed } = handlers;
    if (!sealed || !deps.admits(peer)) return new Uint8Array();
    if (ask.kind === 'get') return (await sealed.find(ask.locator, ask.index)) ?? new Uint8Array();
    return (await sealed.put(ask.locator, peer, ask.body)) ? SEALED_KEPT : new Uint8Array();
  };
  const request = async (peer: PeerId, ask: SealedAsk, waiting: Waiting): Promise<Uint8Array | undefined> => {
    if (!(await isReachable(lookups, peer, waiting))) return undefined;
    const maxBytes = ask.kind === 'get' ? protocolLimits.maxSealedBytes : SEALED_KEPT.length;
    const bytes = encodeSealedAsk(ask);
    const answered = await askPeer(
      lookups,
      peer,
      { ...waiting, protocol: protocols.sealed, bytes, maxBytes },
      (it) => it,
    );
    return answered?.length === 0 ? undefined : answered;
  };
  /** A node that keeps the parts cannot check them, so wrong ones say nothing about this node. */
  const findAt = async (peer: PeerId, key: ImageKey, waiting: Waiting): Promise<ImageParts | undefined> => {
    for (let index = 0; index < VERSIONS; index += 1) {
      const sealed = await request(peer, { kind: 'get', locator: imageLocator(key), index }, waiting);
      if (!sealed) return undefined;
      try {
        return openParts(sealed, key);
      } catch (error) {
        logger.info('ignored backup data that does not belong to the image', { image: key.ref, peer, error });
      }
    }
    return undefined;
  };

  return {
    start() {
      stop = network.handle(protocols.sealed, { maxRequestBytes: MAX_SEALED_ASK_BYTES }, ({ peer, bytes }) =>
        answer(peer, decodeSealedAsk(bytes)),
      );
    },
    stop: () => stop(),
    async share(parts, waiting) {
      const key = imageKeyOf(parts.record);
      if (!key) return 0;
      const sealed = sealParts(parts, random.bytes(SEAL_NONCE_BYTES));
      if (sealed.length > protocolLimits.maxSealedBytes) return 0;
      const locator = imageLocator(key);
      const asks = keepersOf(locator, KEEPERS).map((peer) =>
        request(peer, { kind: 'put', locator, body: sealed }, waiting),
      );
      return (await Promise.all(asks)).filter((kept) => kept !== undefined).length;
    },
    async find(key, waiting) {
      const done = new AbortController();
      const signal = AbortSignal.any([waiting.signal, done.signal]);
      const peers = keepersOf(imageLocator(key), ASKED);
      try {
        return await firstOf(peers.map((peer) => findAt(peer, key, { ...waiting, signal })));
      } finally {
        done.abort(new Error('another node answered'));
      }
    },
  };
}
