/**
 * A seeder pins each shelved snapshot on the host that has offered it, and has further hosts of its group copy it. It
 * ends the pins that are too many, or whose snapshot is deleted. It saves nothing, because the hosts have the pins.
 */
import { isOfImage } from '@quarry/content';
import type { ImageCatalog, ImageKey, ImageRecord, ImageRef, PeerId } from '@quarry/content';
import type { Trust } from '@quarry/download';
import { createExpiringMap, errorCode, within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { findHome, renewedHome } from '../groups.ts';
import type { Holder, HostGroups } from '../groups.ts';
import { nameOfPin } from '../pin.ts';
import type { PinName, ShelvedOn, WantedPin } from '../pin.ts';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';
import { decideCopies } from './decide-copies.ts';
import type { Copy, CopyHost } from './decide-copies.ts';
import { ABSENCE_MS, createListings } from './listings.ts';
import type { Listing, Listings, ListingsDeps } from './listings.ts';
import { findSigned, isShelvedName } from './snapshots.ts';

export interface ShelvedCopiesDeps extends Omit<ListingsDeps, 'classify'> {
  readonly hostList: Pick<HostGroups, 'lastGroupOf'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords'>;
  readonly trust: Trust;
  /** The connected compute hosts. */
  readonly hosts: () => readonly CopyHost[];
  /** The name of an image in Glance. Undefined: this seeder does not know the image. */
  readonly nameOf: (image: ImageRef) => string | undefined;
  /** Whether this seeder keeps the number of copies right. Of several seeders, one does. */
  readonly isResponsible: (image: ImageRef) => boolean;
  /** Whether this seeder finds deleted images in regular lists of Glance. If not, it asks about each pinned snapshot. */
  readonly isWatching: boolean;
  /** Asks Glance about an image. If it is deleted, the seeders forget it. */
  readonly checkDeleted: (image: ImageRef, options: Abortable) => Promise<boolean>;
  readonly wantedCopies: () => number;
}

interface Offer extends Holder {
  /** False if the host has refused the pin of its own snapshot. It can still send the snapshot. */
  readonly isPinned: boolean;
}

interface Changes {
  readonly add: WantedPin[];
  readonly remove: PinName[];
}

const ROUND_MS = 2000;
/** Maximum age of the lists on which a change is based. A round can wait five seconds for a silent host. */
const FRESH_MS = 10_000;
/** How long the seeder remembers an offer, a request to a host, and an answer of Glance. */
const MEMORY = { keepMs: 600_000, maxWeight: 65_536 };
const MAX_GLANCE_REQUESTS_PER_ROUND = 4;
/** A Glance that hangs must not stop the copies. */
const GLANCE_TIMEOUT_MS = 5000;
/** Maximum time for which the answer to an offer waits until the host has saved its pin. */
const SAVE_MS = 1000;

export class ShelvedCopies {
  readonly #deps: ShelvedCopiesDeps;
  readonly #listings: Listings;
  /** Pairs of host and image. A host that was asked for a pin, and has none now, lacks the space. */
  readonly #requested;
  /** The recent offers to this seeder. It decides about their first copies, also if another one is responsible. */
  readonly #offers;
  readonly #startedAtMs: number;
  /** Images about which Glance was asked, and whose deletion it has not confirmed. */
  readonly #undeleted;
  /** Pinned images about which Glance will be asked, in this order. */
  readonly #unchecked = new Set<ImageRef>();
  /** Images about which the next round decides, even if none of their hosts is due. */
  #pending = new Set<ImageRef>();

  constructor(deps: ShelvedCopiesDeps) {
    this.#deps = deps;
    this.#requested = createExpiringMap<string, true>(deps.clock, MEMORY);
    this.#offers = createExpiringMap<ImageRef, Offer>(deps.clock, MEMORY);
    this.#startedAtMs = deps.clock.now();
    this.#undeleted = createExpiringMap<ImageRef, true>(deps.clock, MEMORY);
    this.#listings = createListings({ ...deps, classify: (image) => this.#classify(image) });
  }

  /**
   * Call it before a host learns that its offer is signed: the host then repeats its offer if this seeder dies. The
   * caller has checked that the host may have the record.
   */
  async pinOffered(host: PeerId, key: ImageKey, options: Abortable): Promise<void> {
    const { nameOf, wantedCopies, hosts } = this.#deps;
    if (!isShelvedName(nameOf(key.ref) ?? '') || wantedCopies() === 0) return;
    const record = (await findSigned(this.#deps, key.ref)).find(isOfImage(key));
    if (!record || this.#requested.get(`${host} ${key.ref}`)) return;
    this.#listings.update(hosts());
    const listing = this.#listings.findOrAdd(host);
    if (!this.#deps.isWatching) this.#undeleted.set(key.ref, true); // the seeder has just asked Glance about the offer
    const shelvedOn = { host, group: this.#deps.hostList.lastGroupOf(host) ?? '' };
    await this.#send(listing, { add: [wantedPinOf(record, shelvedOn)], remove: [] }, { waitMs: SAVE_MS, ...options });
    this.#offers.set(key.ref, { host, shelvedOn, isPinned: listing.pins.has(key.ref) });
  }

  /** The hosts that have pinned the snapshot. Without any, the host that has offered it a short time ago. */
  holdersOf({ ref, manifest }: ImageRecord): readonly Holder[] {
    const holders = this.#listings.all().flatMap(({ host, pins }) => {
      const pin = pins.get(ref);
      return pin?.manifest === manifest ? { host: host.peer, shelvedOn: pin.shelvedOn } : [];
    });
    const offer = this.#offers.get(ref);
    return holders.length === 0 && offer ? [offer] : holders;
  }

  /** Resolves when the signal aborts. */
  async run({ signal }: Abortable): Promise<void> {
    const { clock, logger } = this.#deps;
    while (await sleepUnlessAborted(clock, ROUND_MS, { signal }))
      await this.#round({ signal }).catch((error: unknown) => {
        if (!signal.aborted) logger.warn('cannot check the copies of shelved snapshots', { error });
      });
    for (const memory of [this.#requested, this.#offers, this.#undeleted]) memory.clear();
  }

  async #round(options: Abortable): Promise<void> {
    const { clock, hosts, isResponsible } = this.#deps;
    const listings = this.#listings.update(hosts());
    const due = listings.filter(({ isConnected, dueAtMs }) => isConnected && dueAtMs <= clock.now());
    const images = this.#pending;
    this.#pending = new Set();
    const notePins = (): void => due.forEach(({ pins }) => pins.keys().forEach((image) => images.add(image)));
    notePins(); // a host that has lost a pin no longer lists it
    await Promise.all(due.map((listing) => this.#listings.exchange(listing, {}, options)));
    notePins();

    const changes = new Map(listings.map((listing): [PeerId, Changes] => [listing.host.peer, { add: [], remove: [] }]));
    const own = images.values().filter((image) => isResponsible(image) || this.#offers.get(image));
    const { known = [], unknown = [] } = Object.groupBy(own, (image) => this.#classify(image));
    for (const image of known) {
      const records = await findSigned(this.#deps, image);
      const isPinned = ({ manifest }: ImageRecord): boolean =>
        listings.some(({ pins }) => pins.get(image)?.manifest === manifest);
      const record = records.find(isPinned) ?? records[0];
      if (!record) continue;
      // No list names a snapshot without a pin, so no later round would find it.
      if (!isPinned(record) && this.#offers.get(image)) this.#pending.add(image);
      const home = findHome(this.holdersOf(record), this.#deps.hostList);
      const { add, remove } = this.#decide(record, home?.group, listings);
      const renewed = listings.flatMap((listing) => (hasOldHome(listing, record, home) ? listing.host.peer : []));
      for (const host of add ? [add, ...renewed] : renewed)
        if (!remove.includes(host)) changes.get(host)?.add.push(wantedPinOf(record, home));
      for (const host of remove) changes.get(host)?.remove.push(nameOfPin({ owner: 'shelve', record }));
      if (remove.length > 0) this.#pending.add(image); // a copy in another group needs a successor
    }
    for (const image of this.#deps.isWatching ? unknown : [...unknown, ...known])
      if (!this.#undeleted.get(image)) this.#unchecked.add(image);
    for (const image of await this.#findDeleted(listings, options))
      for (const { host, pins } of listings) changes.get(host.peer)?.remove.push(...[pins.get(image) ?? []].flat());
    const sending = listings.map(async (listing) => {
      const { add = [], remove = [] } = changes.get(listing.host.peer) ?? {};
      if (listing.isConnected && add.length + remove.length > 0) await this.#send(listing, { add, remove }, options);
    });
    await Promise.all(sending);
  }

  #decide(
    { ref, manifest }: ImageRecord,
    group: string | undefined,
    listings: readonly Listing[],
  ): ReturnType<typeof decideCopies> {
    const { clock, wantedCopies } = this.#deps;
    // A host that names the manifest has read the snapshot. Any other claim counts for nothing.
    const pinning = listings.filter(
      ({ pins }) => pins.get(ref)?.manifest === manifest && pins.get(ref)?.state !== 'failed',
    );
    const copies = pinning.map(
      ({ host, isConnected, pins }): Copy => ({
        ...host,
        isConnected,
        isComplete: pins.get(ref)?.state === 'complete',
      }),
    );
    const connected = listings.filter(({ isConnected }) => isConnected);
    const offer = this.#offers.get(ref);
    const decision = decideCopies({
      secret: manifest,
      group,
      copies,
      hasUnpinnedSource: offer?.isPinned === false && connected.some(({ host }) => host.peer === offer.host),
      // After a power failure, the hosts come back over minutes.
      mayMissCopies: !offer && clock.now() - this.#startedAtMs < ABSENCE_MS,
      hosts: connected.map(({ host }) => host),
      isUnable: (host) => !this.#listings.find(host)?.isAnswering || this.#requested.get(`${host} ${ref}`) === true,
      wantedCopies: wantedCopies(),
    });
    const isChange = decision.add !== undefined || decision.remove.length > 0;
    const stale = pinning.filter(
      ({ isConnected, answeredAtMs }) => isConnected && clock.now() - answeredAtMs > FRESH_MS,
    );
    if (!isChange || stale.length === 0) return decision;
    // An old list may name a copy that is gone. So the seeder first asks these hosts again.
    for (const listing of pinning) if (listing.isAnswering) listing.dueAtMs = -Infinity;
    return { remove: [] };
  }

  async #send(
    listing: Listing,
    changes: Changes,
    { waitMs = 0, ...options }: Abortable & { readonly waitMs?: number },
  ) {
    await this.#listings.exchange(listing, { ...changes, waitMs }, options);
    for (const { record } of changes.add) {
      if (listing.isAnswering) this.#requested.set(`${listing.host.peer} ${record.ref}`, true);
      this.#pending.add(record.ref);
    }
  }

  #classify(image: ImageRef): 'known' | 'unknown' | 'ignored' {
    if (this.#deps.nameOf(image) !== undefined) return 'known';
    return this.#undeleted.get(image) ? 'ignored' : 'unknown';
  }

  /** Asks Glance about the next few images, and resolves to those that it has deleted. */
  async #findDeleted(listings: readonly Listing[], options: Abortable): Promise<readonly ImageRef[]> {
    const pinned = new Set(this.#unchecked.size > 0 ? listings.flatMap(({ pins }) => [...pins.keys()]) : []);
    for (const image of this.#unchecked.difference(pinned)) this.#unchecked.delete(image);
    const images = this.#unchecked.values().take(MAX_GLANCE_REQUESTS_PER_ROUND).toArray();
    for (const image of images) this.#unchecked.delete(image);
    const verdicts = await Promise.all(images.map((image) => this.#isDeleted(image, options)));
    return images.filter((_, index) => verdicts[index]);
  }

  async #isDeleted(image: ImageRef, { signal }: Abortable): Promise<boolean> {
    const { clock, checkDeleted } = this.#deps;
    try {
      if (await within(clock, GLANCE_TIMEOUT_MS, signal, (options) => checkDeleted(image, options))) return true;
    } catch (error) {
      this.#deps.logger.debug('cannot ask Glance about a pinned snapshot', { image, code: errorCode(error) });
    }
    this.#undeleted.set(image, true);
    return false;
  }
}

/** Whether a host in the snapshot's group has a pin from the time before that group. */
function hasOldHome({ host, pins }: Listing, { ref, manifest }: ImageRecord, home: ShelvedOn | undefined): boolean {
  const pin = pins.get(ref);
  return pin?.manifest === manifest && host.group === home?.group && renewedHome(pin.shelvedOn, home) !== pin.shelvedOn;
}

function wantedPinOf(record: ImageRecord, shelvedOn: ShelvedOn | undefined): WantedPin {
  return { owner: 'shelve', record, lifeMs: Infinity, shelvedOn };
}
