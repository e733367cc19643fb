import { imageKeyOf, imageLocator, openParts, SEAL_NONCE_BYTES, sealParts } from '@quarry/content';
import type { ImageKey, ImageLocator, ImageParts, PeerId } from '@quarry/content';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import { decodeSealedAsk, encodeSealedAsk, MAX_SEALED_ASK_BYTES, SEALED_KEPT } from '../protocol/reader-messages.ts';
import type { SealedAsk } from '../protocol/reader-messages.ts';
import { askPeer, firstOf, isReachable, cancellingRest } from '../membership/lookup.ts';
import type { LookupDeps, LookupWaiting } from '../membership/lookup.ts';
import { rankDeciders } from './reader-choice.ts';
import type { ImageDeps } from './image-deps.ts';

/** Keeps sealed parts of private images for other nodes. This node cannot read them. */
export interface SealedStore {
  /** Replaces what the same author gave for this image. Resolves to false if there is no room. */
  put(locator: ImageLocator, author: PeerId, sealed: Uint8Array): Promise<boolean>;
  /** The parts that different authors gave for the image, latest first: number `index`, from 0. */
  find(locator: ImageLocator, index: number): Promise<Uint8Array | undefined>;
}

/** Number of nodes that keep the parts of an image, seeders first. All nodes choose the same ones. */
const KEEPERS = 3;
/** Nodes that are asked. It is more than `KEEPERS`, because the members may have changed. */
const ASKED = 5;
/** Versions by different authors that are tried for each node. */
const VERSIONS = 3;

export function serveSealed({ network, admits }: ImageDeps, store: SealedStore | undefined): void {
  network.handle(protocols.sealed, { maxRequestBytes: MAX_SEALED_ASK_BYTES }, async ({ peer, bytes }) => {
    const ask = decodeSealedAsk(bytes);
    if (!store || !admits(peer)) return new Uint8Array();
    if (ask.kind === 'get') return (await store.find(ask.locator, ask.index)) ?? new Uint8Array();
    return (await store.put(ask.locator, peer, ask.body)) ? SEALED_KEPT : new Uint8Array();
  });
}

/**
 * Sends the record, manifest and descriptors of a private image to a few other nodes, so that they survive this host.
 * They are sealed with a key that is derived from what Glance shows to callers that may read the image. Resolves to the
 * number of nodes that keep them.
 */
export async function shareSealed(deps: ImageDeps, parts: ImageParts, waiting: LookupWaiting): Promise<number> {
  const key = imageKeyOf(parts.record);
  if (!key) return 0;
  const body = sealParts(parts, deps.random.bytes(SEAL_NONCE_BYTES));
  if (body.length > protocolLimits.maxSealedBytes) return 0;
  const ask: SealedAsk = { kind: 'put', locator: imageLocator(key), body };
  const answers = keepersOf(deps, ask.locator, KEEPERS).map((peer) => request(deps, peer, ask, waiting));
  return (await Promise.all(answers)).filter((kept) => kept !== undefined).length;
}

/** Asks the nodes that should have the parts. */
export function findSealed(deps: ImageDeps, key: ImageKey, waiting: LookupWaiting): Promise<ImageParts | undefined> {
  const locator = imageLocator(key);
  const findAt = async (peer: PeerId, asking: LookupWaiting): Promise<ImageParts | undefined> => {
    for (let index = 0; index < VERSIONS; index += 1) {
      const sealed = await request(deps, peer, { kind: 'get', locator, index }, asking);
      if (!sealed) return undefined;
      try {
        return openParts(sealed, key);
      } catch (error) {
        // The peer is not banned, because it cannot check the parts that it keeps.
        deps.logger.info('ignored backup data that does not belong to the image', { image: key.ref, peer, error });
      }
    }
    return undefined;
  };
  const peers = keepersOf(deps, locator, ASKED);
  return cancellingRest(waiting, (asking) => firstOf(peers.map((peer) => findAt(peer, asking))));
}

function keepersOf({ members, network }: ImageDeps, locator: ImageLocator, count: number): readonly PeerId[] {
  return rankDeciders(members(), locator)
    .filter((peer) => peer !== network.peerId)
    .slice(0, count);
}

/** Resolves to undefined if the answer is missing or empty. */
async function request(deps: LookupDeps, peer: PeerId, ask: SealedAsk, waiting: LookupWaiting) {
  if (!(await isReachable(deps, peer, waiting))) return undefined;
  const maxBytes = ask.kind === 'get' ? protocolLimits.maxSealedBytes : SEALED_KEPT.length;
  const question = { ...waiting, protocol: protocols.sealed, bytes: encodeSealedAsk(ask), maxBytes };
  return askPeer(deps, peer, question, (answer) => (answer.length === 0 ? undefined : answer));
}
