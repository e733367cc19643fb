import type { PackStore, ImageCatalog, PeerId } from '@quarry/content';
import type { LookupDeps } from '../membership/lookup.ts';
import type { Scope } from '../scope.ts';

/** Common dependencies of the parts that handle images. */
export interface ImageDeps extends Scope, LookupDeps {
  readonly catalog: ImageCatalog;
  readonly store: PackStore;
  /** This node and all members that it knows. Only connected seeders count as seeders. */
  readonly members: () => readonly { readonly peer: PeerId; readonly isSeeder: boolean }[];
  /** Whether the peer may ask about images now. Each call uses up one of its questions. */
  readonly admits: (peer: PeerId) => boolean;
}

/** Settings of image announcements and tickets. */
export const imagesDefaults = {
  /** Validity of the announcement "I issue tickets for this image". It is repeated three times in that period. */
  hereTtlMs: 600_000,
  /** Time for which a deleted image is remembered. */
  goneMs: (24 * 3_600_000) as number,
  /** Maximum number of "image deleted" announcements to remember. */
  maxGone: 65_536,
  /** Maximum number of "I issue tickets" announcements to remember. */
  maxHere: 131_072,
  /** Maximum number of each kind per author. */
  maxPerAuthor: 16_384,
  /** Number of peers that a new node asks for earlier announcements. */
  newcomerAsks: 3,
  /** Validity of a ticket. */
  ticketMs: 60_000,
  /** Maximum difference between the clocks of two hosts. */
  skewMs: 30_000,
  /** Limit on questions about images from one peer. Further questions are answered as if there were no image. */
  // A host that unshelves 40 instances at once asks 40 times, and again while the image is being published.
  ticketBurst: 256,
  ticketsPerSecond: 32,
  /** Nodes that announced the image are asked first, and the others after this time. */
  hedgeMs: 500,
} as const;

export type ImagesOptions = Readonly<Record<keyof typeof imagesDefaults, number>>;
