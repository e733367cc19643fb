/**
 * The loop that moves the hosts towards `decideCopies`. Each seeder pins a shelved snapshot on the host that has offered
 * it, and one seeder decides all else. It saves nothing, because the hosts have the pins.
 */
import { isOfImage } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef, PeerId } from '@quarry/content';
import { createExpiringMap } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { findHome } from '../groups.ts';
import type { Holder, HostGroups } from '../groups.ts';
import type { PinName, PinRequest, ShelvedOn, WantedPin } from '../pin.ts';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';
import type { CopyHost } from './copy-facts.ts';
import { decideCopies } from './decide-copies.ts';
import { unprovenSnapshotOf, copyOf, hasOldHome, holdersIn, roomOf } from './listed-pins.ts';
import type { KnownSnapshot, ListedPin } from './listed-pins.ts';
import { ABSENCE_MS, createListings } from './listings.ts';
import type { Listing, Listings, ListingsDeps } from './listings.ts';
import { createSnapshotTable, type SizedRecord, type SnapshotTable, type SnapshotTableDeps } from './snapshot-table.ts';
import { findSigned, isShelvedName } from './snapshots.ts';

/** An image as Glance describes it. Its user cannot change the time. */
interface GlanceFacts {
  readonly name: string;
  readonly createdAtMs?: number | undefined;
}

export interface ShelvedCopiesDeps extends Omit<ListingsDeps, 'isKnown'>, SnapshotTableDeps {
  readonly hostList: Pick<HostGroups, 'lastGroupOf'>;
  /** The connected compute hosts. */
  readonly hosts: () => readonly CopyHost[];
  /** Undefined: this seeder does not know the image. */
  readonly describe: (image: ImageRef) => GlanceFacts | undefined;
  /** Whether this seeder decides. Two at once would evict different copies. */
  readonly isDeciding: () => boolean;
  /** Has the seeder that decides call `noteOffer`. */
  readonly reportOffer: (offer: Offer) => void;
  readonly wantedCopies: () => number;
}

export interface Offer {
  readonly image: ImageRef;
  readonly host: PeerId;
  readonly shelvedOn: ShelvedOn;
  /** False if the host has refused the pin of its own snapshot. It can still send the snapshot. */
  readonly isPinned: boolean;
}

const ROUND_MS = 2000;
/** After a decision without a change, the next one waits this many times its duration, up to a maximum. */
const REST = { factor: 100, maxMs: 10_000 };
/** Maximum age of the lists on which a change is based. A round can wait five seconds for a silent host. */
const FRESH_MS = 10_000;
/** How long the seeder remembers an offer, and its requests for a snapshot. */
const MEMORY = { keepMs: 600_000, maxWeight: 65_536 };
/** Maximum time for which the answer to an offer waits until the host has saved its pin. */
const SAVE_MS = 1000;

export class ShelvedCopies {
  readonly #deps: ShelvedCopiesDeps;
  readonly #listings: Listings;
  readonly #table: SnapshotTable;
  /** By image. A host that was asked for a pin, and has none now, is not asked again at once. */
  readonly #requested;
  readonly #offers;
  readonly #startedAtMs: number;
  #restUntilMs = -Infinity;

  constructor(deps: ShelvedCopiesDeps) {
    this.#deps = deps;
    this.#requested = createExpiringMap<ImageRef, ReadonlySet<string>>(deps.clock, MEMORY);
    this.#offers = createExpiringMap<ImageRef, Offer>(deps.clock, MEMORY);
    this.#startedAtMs = deps.clock.now();
    this.#table = createSnapshotTable(deps);
    const isKnown = (image: ImageRef): boolean => (deps.describe(image) ?? this.#offers.get(image)) !== undefined;
    this.#listings = createListings({ ...deps, isKnown });
  }

  /**
   * Call it before a host learns that its offer is signed: the host then repeats its offer if this seeder dies. The
   * caller has checked that the host may have the record. A full host takes the pin too, and the next round makes room.
   */
  async pinOffered(host: PeerId, key: ImageKey, options: Abortable): Promise<void> {
    const { describe, wantedCopies, hosts, hostList, isDeciding, reportOffer } = this.#deps;
    const image = key.ref;
    if (!isShelvedName(describe(image)?.name ?? '') || wantedCopies() === 0) return;
    const record = (await findSigned(this.#deps, image)).find(isOfImage(key));
    if (!record || this.#requested.get(image)?.has(host)) return;
    this.#listings.update(hosts());
    const listing = this.#listings.findOrAdd(host);
    const shelvedOn = { host, group: hostList.lastGroupOf(host) ?? '' };
    await this.#send(listing, { add: [wantedPinOf(record, shelvedOn)], waitMs: SAVE_MS }, options);
    const offer = { image, host, shelvedOn, isPinned: listing.pins.has(image) };
    this.#offers.set(image, offer);
    if (!isDeciding()) reportOffer(offer);
  }

  /** Takes an offer that another seeder has signed. */
  noteOffer(offer: Offer): void {
    this.#offers.set(offer.image, offer);
    this.#listings.findOrAdd(offer.host).dueAtMs = -Infinity;
  }

  /** The hosts that have pinned the snapshot. Without any, the host that has offered it a short time ago. */
  holdersOf({ ref, manifest }: ImageRecord): readonly Holder[] {
    const pins = this.#listings.all().flatMap((listing) => {
      const pin = listing.pins.get(ref);
      return pin?.manifest === manifest ? { listing, pin } : [];
    });
    return holdersIn(pins, this.#offers.get(ref));
  }

  /** Resolves when the signal aborts. */
  async run({ signal }: Abortable): Promise<void> {
    const { clock, logger } = this.#deps;
    while (await sleepUnlessAborted(clock, ROUND_MS, { signal }))
      await this.#round({ signal }).catch((error: unknown) => {
        if (!signal.aborted) logger.warn('cannot check the copies of shelved snapshots', { error });
      });
    for (const memory of [this.#requested, this.#offers]) memory.clear();
  }

  async #round(options: Abortable): Promise<void> {
    const { clock, hosts, isDeciding, wantedCopies } = this.#deps;
    const listings = this.#listings.update(hosts());
    const due = listings.filter(({ isConnected, dueAtMs }) => isConnected && dueAtMs <= clock.now());
    await Promise.all(due.map((listing) => this.#listings.exchange(listing, {}, options)));
    if (!isDeciding() || clock.now() < this.#restUntilMs) return;

    const rooms = listings.map(roomOf);
    const stale = new Set(
      listings.filter((listing) => roomOf(listing).isAvailable && clock.now() - listing.answeredAtMs > FRESH_MS),
    );
    const snapshots = await this.#findSnapshots(listings);
    const requests = new Map(
      listings.map(({ host }) => [host.peer, { add: [] as WantedPin[], remove: [] as PinName[] }]),
    );
    const beganAtMs = clock.now();
    const changes = new Map(decideCopies(snapshots, rooms, wantedCopies()).map((change) => [change.snapshot, change]));
    if (changes.size === 0)
      this.#restUntilMs = clock.now() + Math.min(REST.maxMs, REST.factor * (clock.now() - beganAtMs));
    for (const snapshot of snapshots) {
      const { pins, wanted } = snapshot;
      const { add = [], remove = [] } = changes.get(snapshot) ?? {};
      if (changes.has(snapshot) && pins.some(({ listing }) => stale.has(listing))) {
        // An old list may name a copy that is gone. So the seeder first asks these hosts again.
        for (const { listing } of pins) if (listing.isAnswering) listing.dueAtMs = -Infinity;
        continue;
      }
      for (const listed of pins) {
        const { peer } = listed.listing.host;
        if (remove.includes(peer)) requests.get(peer)?.remove.push(listed.pin);
        else if (wanted && hasOldHome(listed, wanted.shelvedOn)) requests.get(peer)?.add.push(wanted);
      }
      if (wanted) for (const host of add) requests.get(host)?.add.push(wanted);
    }
    const sending = listings.map(async (listing) => {
      const { add = [], remove = [] } = requests.get(listing.host.peer) ?? {};
      if (roomOf(listing).isAvailable && add.length + remove.length > 0)
        await this.#send(listing, { add, remove }, options);
    });
    await Promise.all(sending);
  }

  async #findSnapshots(listings: readonly Listing[]): Promise<KnownSnapshot[]> {
    const all = listings.flatMap((listing) => Array.from(listing.pins.values(), (pin) => ({ listing, pin })));
    const byImage = Map.groupBy(all, ({ pin }) => pin.image);
    for (const { image, isPinned } of this.#offers.values())
      if (!isPinned && !byImage.has(image)) byImage.set(image, []);
    this.#table.retain(byImage);
    const wallMs = this.#deps.clock.wallMs();
    const snapshots: KnownSnapshot[] = [];
    for (const [image, pins] of byImage) {
      const facts = this.#deps.describe(image);
      if (!facts) continue;
      const ageMs = wallMs - (facts.createdAtMs ?? wallMs);
      const found = await this.#table.find(
        image,
        pins.map(({ pin }) => pin),
      );
      // A host that names the manifest has read the snapshot. Any other claim only takes room on that host.
      const { proven = [], unproven = [] } = Object.groupBy(pins, ({ pin }) =>
        pin.manifest === found?.record.manifest ? 'proven' : 'unproven',
      );
      if (found) snapshots.push(this.#snapshotOf(found, ageMs, proven));
      snapshots.push(...unproven.map((listed) => unprovenSnapshotOf(listed, ageMs)));
    }
    return snapshots;
  }

  #snapshotOf({ record, bytes }: SizedRecord, ageMs: number, pins: readonly ListedPin[]): KnownSnapshot {
    const { clock, hostList } = this.#deps;
    const offer = this.#offers.get(record.ref);
    const home = findHome(holdersIn(pins, offer), hostList);
    const canSend = offer?.isPinned === false && this.#listings.find(offer.host)?.isConnected === true;
    const offerState = canSend ? 'unpinned' : 'pinned';
    return {
      secret: record.manifest,
      project: record.domain,
      bytes,
      ageMs,
      group: home?.group,
      firstHost: home?.host,
      copies: pins.map(copyOf),
      offer: offer ? offerState : 'none',
      // After a power failure, the hosts come back over minutes.
      mayAdd: offer !== undefined || clock.now() - this.#startedAtMs >= ABSENCE_MS,
      unable: this.#requested.get(record.ref) ?? new Set(),
      pins,
      wanted: wantedPinOf(record, home),
    };
  }

  async #send(listing: Listing, request: Partial<PinRequest>, options: Abortable): Promise<void> {
    await this.#listings.exchange(listing, request, options);
    if (!listing.isAnswering) return;
    for (const { record } of request.add ?? [])
      this.#requested.set(record.ref, new Set(this.#requested.get(record.ref)).add(listing.host.peer));
  }
}

function wantedPinOf(record: ImageRecord, shelvedOn: ShelvedOn | undefined): WantedPin {
  return { owner: 'shelve', record, lifeMs: Infinity, shelvedOn };
}
