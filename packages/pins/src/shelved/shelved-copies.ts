/**
 * A host pins each snapshot that it has shelved. A seeder lists these pins, has further hosts copy them, and ends those
 * that are too many or whose snapshot is deleted. It saves nothing, because the hosts have the pins.
 */
import type { ImageCatalog, ImageRecord, ImageRef, PeerId } from '@quarry/content';
import type { Trust } from '@quarry/download';
import { createExpiringMap, createSemaphore, errorCode } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { FollowDeps } from '../cluster/follow-pins.ts';
import { nameOfPin } from '../pin.ts';
import type { PinName, PinStatus, WantedPin } from '../pin.ts';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';
import { decideCopies } from './decide-copies.ts';
import type { Copy, CopyHost } from './decide-copies.ts';
import { findSigned } from './snapshots.ts';

export interface ShelvedCopiesDeps extends FollowDeps {
  readonly catalog: Pick<ImageCatalog, 'findRecords'>;
  readonly trust: Trust;
  /** The connected compute hosts. */
  readonly hosts: () => readonly CopyHost[];
  /** Whether this seeder decides about the image. Of several seeders, one does. */
  readonly isResponsible: (image: ImageRef) => boolean;
  /** Asks Glance about an image that this seeder does not have. */
  readonly isDeleted: (image: ImageRef, options: Abortable) => Promise<boolean>;
  readonly wantedCopies: () => number;
}

export interface ShelvedCopies {
  /** The host has offered a snapshot, so it may pin one in the next seconds. */
  noteOffer(host: PeerId): void;
  /** Resolves when the signal aborts. */
  run(options: Abortable): Promise<void>;
}

/** What a seeder knows about one host. */
interface Listing {
  host: CopyHost;
  pins: ReadonlyMap<ImageRef, PinStatus>;
  /** Times of `Clock.now`: of the last request, of the last answer, and until which the host is asked in each round. */
  requestedAtMs: number;
  answeredAtMs: number;
  busyUntilMs: number;
}

interface Changes {
  readonly add: WantedPin[];
  readonly remove: PinName[];
}

const ROUND_MS = 2000;
const LIST_EVERY_MS = 60_000;
/** Maximum age of the lists on which a change is based. A round can wait five seconds for a silent host. */
const FRESH_MS = 10_000;
/** A host repeats an offer every five seconds, and pins the snapshot when the seeder has signed it. */
const AFTER_OFFER_MS = 10_000;
/** The copies of a host count for this time after its last answer, so that a reboot moves no data. */
const ABSENCE_MS = 600_000;
/** Time before a host is asked again for a copy that it has refused, and Glance about a snapshot that it still has. */
const MEMORY = { keepMs: 600_000, maxWeight: 65_536 };
const MAX_HOSTS_AT_ONCE = 16;
/** Maximum number of requests to Glance in a round. A host can invent pins. */
const MAX_GLANCE_REQUESTS = 4;

export function createShelvedCopies(deps: ShelvedCopiesDeps): ShelvedCopies {
  const { clock, logger } = deps;
  const listings = new Map<PeerId, Listing>();
  const refusals = createExpiringMap<string, true>(clock, MEMORY);
  const undeleted = createExpiringMap<ImageRef, true>(clock, MEMORY);
  const slots = createSemaphore(MAX_HOSTS_AT_ONCE);

  const listingOf = (host: CopyHost): Listing => {
    const never = { requestedAtMs: -Infinity, answeredAtMs: -Infinity, busyUntilMs: -Infinity };
    const listing = listings.get(host.peer) ?? { host, pins: new Map(), ...never };
    listing.host = host;
    listings.set(host.peer, listing);
    return listing;
  };
  /** Sends the changes to a host, and takes its list from the answer. */
  const exchange = async (listing: Listing, changes: Partial<Changes>, { signal }: Abortable): Promise<void> => {
    const { peer } = listing.host;
    listing.requestedAtMs = clock.now();
    try {
      const { pins } = await slots.run(() => deps.requestPins(peer, { ...changes, isListing: true }, { signal }));
      const own = pins.filter(({ owner, state }) => owner === 'shelve' && state !== 'refused' && state !== 'ending');
      listing.pins = new Map(own.map((status) => [status.image, status]));
      listing.answeredAtMs = clock.now();
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('a host did not list its pins', { peer, code: errorCode(error) });
    }
  };
  const isDue = ({ pins, requestedAtMs, answeredAtMs, busyUntilMs }: Listing): boolean => {
    const isBusy = clock.now() < busyUntilMs || pins.values().some(({ state }) => state === 'filling');
    return (isBusy && answeredAtMs >= requestedAtMs) || clock.now() - requestedAtMs >= LIST_EVERY_MS;
  };

  const round = async (options: Abortable): Promise<void> => {
    const hosts = deps.hosts();
    const connected = new Set(hosts.map(listingOf));
    for (const [peer, listing] of listings) {
      if (clock.now() - listing.answeredAtMs <= ABSENCE_MS) continue;
      if (connected.has(listing)) listing.pins = new Map();
      else listings.delete(peer);
    }
    const due = [...connected].filter(isDue);
    const images = new Set(due.flatMap(({ pins }) => [...pins.keys()]));
    await Promise.all(due.map((listing) => exchange(listing, {}, options)));
    for (const { pins } of due) for (const image of pins.keys()) images.add(image);

    const changes = new Map<Listing, Changes>();
    const changesOf = (listing: Listing): Changes => {
      const known = changes.get(listing) ?? { add: [], remove: [] };
      changes.set(listing, known);
      return known;
    };
    let glanceRequests = 0;
    for (const image of images.values().filter(deps.isResponsible)) {
      const pinning = [...listings.values()].filter(({ pins }) => pins.has(image));
      const records = await findSigned(deps, image);
      const record = records.find(({ manifest }) => pinning.some(({ pins }) => pins.get(image)?.manifest === manifest));
      if (record) {
        const { add, remove } = decide(record, { pinning, connected, hosts });
        if (add) changesOf(add).add.push({ owner: 'shelve', record, lifeMs: Infinity });
        for (const listing of remove) changesOf(listing).remove.push(nameOfPin({ owner: 'shelve', record }));
      } else if (records.length === 0 && !undeleted.get(image) && glanceRequests < MAX_GLANCE_REQUESTS) {
        glanceRequests += 1;
        if (!(await isDeleted(image, options))) undeleted.set(image, true);
        else for (const listing of pinning) changesOf(listing).remove.push(listing.pins.get(image) as PinStatus);
      }
    }
    await Promise.all(Array.from(changes, ([listing, own]) => exchange(listing, own, options)));
  };

  const decide = (
    { ref, manifest }: ImageRecord,
    cluster: { pinning: readonly Listing[]; connected: ReadonlySet<Listing>; hosts: readonly CopyHost[] },
  ): { readonly add: Listing | undefined; readonly remove: readonly Listing[] } => {
    // A host that names the manifest has read the snapshot. Any other claim counts for nothing.
    const proven = cluster.pinning.filter(({ pins }) => pins.get(ref)?.manifest === manifest);
    const copies = proven.map((listing): Copy => {
      const isComplete = listing.pins.get(ref)?.state === 'complete';
      return { ...listing.host, isComplete, isConnected: cluster.connected.has(listing) };
    });
    // A host that was asked a short time ago, and has no pin now, has refused it or has needed the space.
    const hasRefused = (peer: PeerId): boolean => refusals.get(`${peer} ${ref}`) === true;
    const facts = { secret: manifest, copies, hosts: cluster.hosts, hasRefused, wantedCopies: deps.wantedCopies() };
    const { add, remove } = decideCopies(facts);
    // An old list may name a copy that is gone. So the seeder first asks these hosts again.
    const unconfirmed = proven.filter(
      (listing) => cluster.connected.has(listing) && clock.now() - listing.answeredAtMs > FRESH_MS,
    );
    if ((add || remove.length > 0) && unconfirmed.length > 0) {
      for (const listing of proven) listing.requestedAtMs = -Infinity;
      return { add: undefined, remove: [] };
    }
    if (add) refusals.set(`${add} ${ref}`, true);
    return { add: add && listings.get(add), remove: remove.flatMap((peer) => listings.get(peer) ?? []) };
  };
  const isDeleted = (image: ImageRef, options: Abortable): Promise<boolean> =>
    deps.isDeleted(image, options).catch((error: unknown) => {
      logger.debug('cannot ask Glance about a pinned snapshot', { image, code: errorCode(error) });
      return false;
    });

  return {
    noteOffer(peer) {
      const host = deps.hosts().find((one) => one.peer === peer);
      if (host) listingOf(host).busyUntilMs = clock.now() + AFTER_OFFER_MS;
    },
    async run({ signal }) {
      while (await sleepUnlessAborted(clock, ROUND_MS, { signal }))
        await round({ signal }).catch((error: unknown) => {
          if (!signal.aborted) logger.warn('cannot check the copies of shelved snapshots', { error });
        });
      refusals.clear();
      undeleted.clear();
    },
  };
}
