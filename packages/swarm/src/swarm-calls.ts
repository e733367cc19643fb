import { publicDomain } from '@quarry/content';
import type { PrivateImages } from './images/private-images.ts';
import type { ImageReaders } from './images/image-readers.ts';
import type { MemberRequests, Views } from './orders/member-requests.ts';
import type { OrderKeeper } from './orders/order-keeper.ts';
import type { QuarrySwarm } from './quarry-swarm.ts';
import { askHoldings } from './inventory/have-survey.ts';
import type { BlobFinder } from './transfer/find-blob.ts';
import { findRecords, listRecords } from './images/public-records.ts';
import type { LookupDeps } from './membership/lookup.ts';

/** Begins a call from outside: throws SWARM_CLOSED unless the swarm is running, and joins the caller's signal with its end. */
export type BeginCall = (signal: AbortSignal | undefined) => {
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
};

export type ImageCalls = Pick<
  QuarrySwarm,
  'findRecords' | 'listRecords' | 'findManifest' | 'findDescriptor' | 'shareSealed' | 'awaitTurn' | 'withdraw'
>;

/** The calls that find and publish images. */
export function createImageCalls(
  begin: BeginCall,
  parts: {
    readonly lookups: LookupDeps;
    readonly images: PrivateImages;
    readonly blobs: BlobFinder;
    readonly readers: ImageReaders;
  },
): ImageCalls {
  const { lookups, images, blobs, readers } = parts;
  return {
    async findRecords(ref, { imageBytes, hash, domain, isFromAll, signal } = {}) {
      const waiting = begin(signal);
      const where = domain === undefined ? 'anywhere' : domain === publicDomain ? 'public' : 'private';
      if (where !== 'public' && imageBytes !== undefined && hash)
        return images.findRecords(
          { ref, imageBytes, hash },
          where === 'private' && isFromAll ? 'allPrivate' : where,
          waiting,
        );
      if (where === 'private') return [];
      return images.standing(await findRecords(lookups, ref, waiting));
    },
    listRecords: async ({ signal } = {}) => images.standing(await listRecords(lookups, begin(signal))),
    async findManifest(id, { signal } = {}) {
      begin(undefined);
      const access = images.access(id);
      if (access === 'closed') return undefined;
      return blobs.manifest(id, access === 'open' ? undefined : access, signal);
    },
    async findDescriptor(id, options) {
      begin(undefined);
      return blobs.descriptor(id, options);
    },
    shareSealed: async (parts, { signal } = {}) => images.sealed.share(parts, begin(signal)),
    awaitTurn: async (image, options) => readers.awaitTurn(image, { ...options, signal: begin(options.signal).signal }),
    async withdraw(key) {
      begin(undefined);
      await images.withdraw(key);
    },
  };
}

export type MemberCalls = Pick<
  QuarrySwarm,
  'askToHold' | 'holdStatus' | 'steerHold' | 'askHoldings' | 'askView' | 'askMember' | 'issueOrder'
>;

/** The calls that ask or command other members. */
export function createMemberCalls(
  begin: BeginCall,
  parts: {
    readonly lookups: LookupDeps;
    readonly holding: PrivateImages['holding'];
    readonly views: Views;
    readonly memberRequests: MemberRequests;
    readonly orders: OrderKeeper;
  },
): MemberCalls {
  const { lookups, holding, views, memberRequests, orders } = parts;
  return {
    askToHold: async (peer, image, { signal } = {}) => holding.ask(peer, image, begin(signal)),
    holdStatus: async (peer, manifest, { signal } = {}) => holding.status(peer, manifest, begin(signal)),
    steerHold: async (peer, message, { signal } = {}) => holding.steer(peer, message, begin(signal)),
    askHoldings: async (member, packs, { signal } = {}) => askHoldings(lookups, member, packs, begin(signal).signal),
    askView: async (peer, view, query, { signal } = {}) => views.ask(peer, view, query, begin(signal)),
    askMember: async (peer, bytes, { signal } = {}) => memberRequests.ask(peer, bytes, begin(signal)),
    issueOrder: async (word, { signal } = {}) => orders.issue(word, begin(signal)),
  };
}
