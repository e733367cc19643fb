/**
 * The reconciliation loop that applies the result of `decideReplicas` to the hosts. Every seeder pins a shelved
 * snapshot on the host that offered it, and a single deciding seeder makes all other placement decisions. Pins are
 * stored on the hosts, so another seeder can take over at any time.
 */
import { isOfImage, publicScope } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef, ManifestId, PeerId } from '@quarry/content';
import { createExpiringMap, createSemaphore } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Holder } from '../groups.ts';
import type { PinRequest, ShelvedOn } from '../pin.ts';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';
import { decideReplicas } from './decide-replicas.ts';
import { decisionOf, findMoves, type Decision, type HostStates, type Moves } from './find-moves.ts';
import type { Unready } from './forecast.ts';
import { findKnownSnapshots, wantedPinOf, type KnownSnapshotsDeps } from './known-snapshots.ts';
import { crediblePins, holdersIn, capacityOf, type KnownSnapshot } from './listed-pins.ts';
import { ABSENCE_MS, createListings } from './listings.ts';
import type { Listing, Listings, ListingsDeps } from './listings.ts';
import { requestsFor } from './pin-requests.ts';
import type { Refusal } from './seeder-reads.ts';
import { createSnapshotTable, type SnapshotTable } from './snapshot-table.ts';
import { findSigned, isShelvedSnapshot, type GlanceSnapshot, type SnapshotCache } from './snapshots.ts';
import { projectOf } from './served-projects.ts';
import { StoreReplication, type ClusterFacts, type StoreReplicationDeps } from './store-replication.ts';

export interface ShelvedReplicasDeps
  extends Omit<ListingsDeps, 'isKnown' | 'onJoined'>,
    SnapshotCache,
    StoreReplicationDeps,
    KnownSnapshotsDeps {
  /** All registered compute hosts that may return, whether or not they are currently connected. */
  readonly listedHosts: () => readonly PeerId[];
  /** Makes this seeder adopt another seeder's signature of an image, which it may have missed while it was down. */
  readonly adopt: (key: ImageKey) => void;
  /** Whether this is the deciding seeder. Two seeders deciding concurrently would evict different replicas. */
  readonly isDeciding: () => boolean;
  /** Forwards an offer to `noteOffer` on the deciding seeder. */
  readonly reportOffer: (offer: Offer) => void;
}

export interface Offer {
  readonly image: ImageRef;
  readonly host: PeerId;
  readonly shelvedOn: ShelvedOn;
  /** False if the host refused to pin its own snapshot. The host can still serve as a source. */
  readonly isPinned: boolean;
}

const ROUND_MS = 2000;
/** After a placement round without changes, the loop idles for `factor` times the round's duration, up to `maxMs`. */
const IDLE_BACKOFF = { factor: 100, maxMs: 10_000 };
/** Time allowed for running hosts to connect and repeat their offers after a seeder starts or takes over. */
const RECONNECT_MS = 15_000;
/** Retention of the offers and pin requests that the seeder remembers for each snapshot. */
const RETENTION = { keepMs: 600_000, maxWeight: 65_536 };
/** How long the response to an offer can be delayed while the host saves its pin. */
const SAVE_MS = 1000;

export class ShelvedReplicas {
  readonly #deps: ShelvedReplicasDeps;
  readonly #listings: Listings;
  readonly #table: SnapshotTable;
  readonly #fromStore: StoreReplication;
  /**
   * The hosts that were recently asked to pin each manifest. A host that no longer has the pin is not asked again
   * immediately, unless it has rejoined since, because it may have lost the pin in a crash instead of refusing it.
   */
  readonly #requested;
  readonly #offers;
  readonly #adoptions;
  readonly #rounds = createSemaphore(1);
  /** The pending calls that `#callHosts` did not wait for. */
  readonly #unapprovedCalls = new Map<string, Promise<void>>();
  readonly #startedAtMs: number;
  #idleUntilMs = -Infinity;
  /**
   * The startup or takeover time for which `#hasSeenHosts` last returned true. A new takeover invalidates that result.
   */
  #seenAllSinceMs: number | undefined;
  /** See `RoundFacts.isServedComplete`. */
  #isServedComplete = false;
  #decision: Decision | undefined;
  /**
   * The last time that another seeder was the deciding seeder. Listings from before then may be missing replicas that
   * the other seeder created.
   */
  #followedAtMs = -Infinity;

  constructor(deps: ShelvedReplicasDeps) {
    this.#deps = deps;
    this.#requested = createExpiringMap<ManifestId, Set<string>>(deps.clock, RETENTION);
    this.#offers = createExpiringMap<ImageRef, Offer & { readonly atMs: number }>(deps.clock, RETENTION);
    this.#adoptions = createExpiringMap<ImageRef, true>(deps.clock, RETENTION);
    this.#startedAtMs = deps.clock.now();
    this.#table = createSnapshotTable(deps);
    this.#fromStore = new StoreReplication(deps, this.#table, async (delivered, options) => {
      this.#table.retain((image) => image !== delivered); // re-read its size, which may now include a raw image
      await this.#tryRound({ ...options, isUrgent: true });
    });
    const isKnown = (image: ImageRef): boolean => (deps.describe(image) ?? this.#offers.get(image)) !== undefined;
    const onJoined = (host: PeerId): void => this.#requested.values().forEach((hosts) => hosts.delete(host));
    this.#listings = createListings({ ...deps, isKnown, onJoined });
  }

  /**
   * Pins a snapshot on the host that offered it. Even a full host accepts the pin, and the next round frees space.
   *
   * Call this before telling the host that its offer is signed, so that the host repeats the offer if this seeder
   * crashes. The caller must have checked that the host is allowed to receive the image record.
   */
  async pinOffered(host: PeerId, key: ImageKey, options: Abortable): Promise<void> {
    const { describe, wantedReplicas, hosts, hostList, isDeciding, reportOffer } = this.#deps;
    const image = key.ref;
    const glance = describe(image);
    if (!glance || !isShelvedSnapshot(glance) || wantedReplicas() === 0) return;
    const records = (await findSigned(this.#deps, image)).filter(isOfImage(key));
    const record = records.find(({ dedupScope }) => dedupScope !== publicScope);
    this.#listings.update(hosts());
    if (!record || this.#requested.get(record.manifest)?.has(host)) return;
    const listing = this.#listings.findOrAdd(host);
    const shelvedOn = { host, group: hostList.lastGroupOf(host) ?? '' };
    await this.#send(listing, { add: [wantedPinOf(record, glance, shelvedOn)], waitMs: SAVE_MS }, options);
    const offer = { image, host, shelvedOn, isPinned: listing.pins.has(image) };
    this.#rememberOffer(offer);
    if (!isDeciding()) reportOffer(offer);
  }

  /** Records an offer that another seeder has signed. */
  noteOffer(offer: Offer): void {
    this.#rememberOffer(offer);
    this.#listings.findOrAdd(offer.host).dueAtMs = -Infinity;
  }

  /** Records that a host is downloading an image for a user. For a shelved snapshot, that is an unshelve. */
  noteDownload(host: PeerId, image: ImageRef): void {
    const { describe, hostList, clock } = this.#deps;
    this.#noteServed(describe(image), { host, group: hostList.lastGroupOf(host) ?? '' }, clock.wallMs());
  }

  /** Returns the hosts that have pinned the snapshot. If there are none, returns the shelving host, if known. */
  holdersOf({ ref, manifest }: Pick<ImageRecord, 'ref'> & Partial<Pick<ImageRecord, 'manifest'>>): readonly Holder[] {
    const pins = this.#listings.all().flatMap((listing) => {
      const pin = listing.pins.get(ref);
      return pin && pin.manifest === manifest ? { listing, pin } : [];
    });
    const remembered = this.#deps.describe(ref)?.shelvedOn ?? this.#offers.get(ref)?.shelvedOn;
    return holdersIn(crediblePins(pins, this.#deps.hostList), remembered);
  }

  /** Whether a connected host has reported a complete replica with nothing missing. */
  hasCompleteReplica(image: ImageRef): boolean {
    return this.#listings.all().some((listing) => {
      const pin = listing.pins.get(image);
      return capacityOf(listing).isAvailable && pin?.state === 'complete' && !pin.isPartial;
    });
  }

  /**
   * Reports the progress of moving replicas off a draining host. Also schedules that host's listing for the next round,
   * so that the drain does not wait for the regular refresh.
   */
  movesFrom(host: PeerId): Moves {
    const listing = this.#listings.findOrAdd(host);
    listing.dueAtMs = -Infinity;
    listing.isVacating = true; // set now, as another drain may finish before the next round
    const unpinned = this.#offers.values().filter((offer) => offer.host === host && !offer.isPinned);
    const offered = unpinned.flatMap(({ image }) => (this.#deps.describe(image) ? image : []));
    return findMoves(this.#decision, listing, offered);
  }

  hostStates(): HostStates {
    const drainedHosts = this.#listings.all().flatMap(({ host, isVacating }) => (isVacating ? host.peer : []));
    return { drainedHosts, isAwaitingHosts: !this.#hasSeenHosts() };
  }

  /** Records a refusal that the deciding seeder received. */
  noteRefusal(refusal: Refusal): void {
    this.#fromStore.reads.noteRefusal(refusal);
  }

  /**
   * Explains why a recent snapshot is not ready. Call this only for a snapshot that is not ready. The result can be a
   * few seconds old.
   */
  explain(image: ImageRef): Unready {
    return this.#fromStore.explain(image);
  }

  /** Runs the reconciliation loop until the signal aborts. */
  async run({ signal }: Abortable): Promise<void> {
    const reading = this.#fromStore.reads.run({ signal });
    while (await sleepUnlessAborted(this.#deps.clock, ROUND_MS, { signal }))
      await this.#tryRound({ signal, isUrgent: false });
    await reading;
    await Promise.all(this.#unapprovedCalls.values());
    for (const memory of [this.#requested, this.#offers, this.#adoptions]) memory.clear();
  }

  #rememberOffer(offer: Offer): void {
    const { describe, noteShelvedOn, hostList, clock } = this.#deps;
    const wasApproved = (host: PeerId): boolean => hostList.lastGroupOf(host) !== undefined;
    const isReplicated = this.#listings.all().some(({ host, pins }) => pins.has(offer.image) && wasApproved(host.peer));
    // An unapproved host could otherwise take existing replicas out of their group, and so out of their allowance.
    if (isReplicated && !wasApproved(offer.host)) return;
    this.#offers.set(offer.image, { ...offer, atMs: clock.now() });
    if (!describe(offer.image)?.shelvedOn) noteShelvedOn(offer.image, offer.shelvedOn);
    const glance = describe(offer.image);
    this.#noteServed(glance, glance?.shelvedOn, glance?.createdAtMs);
  }

  #noteServed(glance: GlanceSnapshot | undefined, by: ShelvedOn | undefined, atMs = 0): void {
    const project = glance && isShelvedSnapshot(glance) ? projectOf(glance) : undefined;
    if (project !== undefined && by) this.#deps.served.note({ project, host: by.host, group: by.group, atMs });
  }

  /** Runs one round. An urgent round runs placement even while the loop is idling. Never rejects. */
  async #tryRound({ isUrgent, signal }: Abortable & { readonly isUrgent: boolean }): Promise<void> {
    const round = (): Promise<void> => {
      if (isUrgent) this.#idleUntilMs = -Infinity;
      return this.#round({ signal });
    };
    await this.#rounds.run(round).catch((error: unknown) => {
      if (!signal.aborted) this.#deps.logger.warn('cannot reconcile the replicas of shelved snapshots', { error });
    });
  }

  async #round(options: Abortable): Promise<void> {
    const { clock, hosts, isDeciding, wantedReplicas } = this.#deps;
    const listings = this.#listings.update(hosts());
    const isFromBeforeTakeover = ({ answeredAtMs }: Listing): boolean =>
      isDeciding() && answeredAtMs <= this.#followedAtMs && clock.now() - this.#followedAtMs < RECONNECT_MS;
    const isDue = (listing: Listing): boolean => listing.dueAtMs <= clock.now() || isFromBeforeTakeover(listing);
    const due = listings.filter((listing) => listing.isConnected && isDue(listing));
    await this.#callHosts('list', due, (listing) => this.#listings.exchange(listing, {}, options));
    const mayDecide = isDeciding();
    if (!mayDecide) this.#followedAtMs = clock.now();
    if (clock.now() < this.#idleUntilMs || listings.some(isFromBeforeTakeover)) return;

    this.#listings.recognize();
    const capacities = listings.map(capacityOf);
    const hasSeenHosts = this.#hasSeenHosts();
    const wallMs = clock.wallMs();
    const known = this.#fromStore.withDeliveries(await this.#findSnapshots(listings, { hasSeenHosts, wallMs }));
    for (const glance of this.#deps.snapshots()) this.#noteServed(glance, glance.shelvedOn, glance.createdAtMs);
    this.#isServedComplete ||= hasSeenHosts;
    const beganAtMs = clock.now();
    const changes = mayDecide ? decideReplicas(known, capacities, wantedReplicas()) : [];
    this.#decision = mayDecide ? decisionOf(known, changes, capacities, hasSeenHosts) : undefined;
    const findUnable = (manifest: ManifestId): ReadonlySet<string> => this.#requested.get(manifest) ?? new Set();
    await this.#fromStore.plan({ known, wallMs, hosts: capacities, hasSeenHosts, findUnable }, { mayRead: mayDecide });
    if (changes.length === 0)
      this.#idleUntilMs = clock.now() + Math.min(IDLE_BACKOFF.maxMs, IDLE_BACKOFF.factor * (clock.now() - beganAtMs));
    if (!isDeciding()) return;

    const { requests, outdated } = requestsFor(known, changes, clock.now());
    for (const listing of outdated) listing.dueAtMs = -Infinity;
    await this.#callHosts('send', listings, async (listing) => {
      const request = requests.get(listing.host.peer);
      if (request && capacityOf(listing).isAvailable) await this.#send(listing, request, options);
    });
  }

  /**
   * Runs `call` for each host, but waits only for the approved hosts. Many slow unapproved hosts could otherwise prolong
   * every round until all listings are too old to act on. An unapproved host is skipped while its previous call of the
   * same kind is pending, and a later round makes up for that.
   */
  async #callHosts(
    kind: 'list' | 'send',
    listings: readonly Listing[],
    call: (listing: Listing) => Promise<void>,
  ): Promise<void> {
    for (const listing of listings) {
      const key = `${kind} ${listing.host.peer}`;
      if (listing.host.group !== undefined || this.#unapprovedCalls.has(key)) continue;
      const forget = (): void => void this.#unapprovedCalls.delete(key);
      this.#unapprovedCalls.set(key, call(listing).then(forget, forget)); // rejects only when the signal aborts
    }
    await Promise.all(listings.filter(({ host }) => host.group !== undefined).map(call));
  }

  /**
   * Whether every host has responded or had enough time to reconnect, so that this seeder knows about all replicas.
   * After a power failure, hosts take minutes to return. After a takeover, any host may hold replicas that the previous
   * seeder created.
   */
  #hasSeenHosts(): boolean {
    const { listedHosts, isDeciding, clock } = this.#deps;
    const sinceMs = Math.max(this.#startedAtMs, isDeciding() ? this.#followedAtMs : -Infinity);
    const ranMs = clock.now() - sinceMs;
    const hasAnswered = (peer: PeerId): boolean => {
      const listing = this.#listings.find(peer);
      return listing !== undefined && listing.answeredAtMs > sinceMs;
    };
    const hasWaited = clock.now() - this.#startedAtMs >= RECONNECT_MS;
    if (ranMs >= ABSENCE_MS || (hasWaited && listedHosts().every(hasAnswered))) this.#seenAllSinceMs = sinceMs;
    return this.#seenAllSinceMs === sinceMs;
  }

  #findSnapshots(
    listings: readonly Listing[],
    { hasSeenHosts, wallMs }: Pick<ClusterFacts, 'hasSeenHosts' | 'wallMs'>,
  ): Promise<KnownSnapshot[]> {
    const all = listings.flatMap((listing) => Array.from(listing.pins.values(), (pin) => ({ listing, pin })));
    const byImage = Map.groupBy(all, ({ pin }) => pin.image);
    const unpinned = this.#offers.values().flatMap(({ image, isPinned }) => (isPinned ? [] : image));
    for (const image of [...unpinned, ...this.#fromStore.reads.delivered.keys()])
      if (!byImage.has(image)) byImage.set(image, []);
    this.#table.retain((image) => this.#deps.describe(image) !== undefined);
    return findKnownSnapshots(this.#deps, byImage, {
      table: this.#table,
      wallMs,
      isServedComplete: this.#isServedComplete,
      findOffer: (image) => this.#offers.get(image)?.shelvedOn,
      findRecent: ({ ref: image, manifest }) => {
        const offer = this.#offers.get(image);
        const unable = this.#requested.get(manifest) ?? new Set<string>();
        if (!offer) return { offer: 'none', mayAdd: hasSeenHosts, unable };
        const canSend = !offer.isPinned && this.#listings.find(offer.host)?.isConnected === true;
        const mayAdd = hasSeenHosts || offer.atMs > this.#followedAtMs;
        return { offer: canSend ? 'unpinned' : 'pinned', mayAdd, unable };
      },
      onUnsigned: (key) => {
        if (this.#adoptions.get(key.ref)) return;
        this.#adoptions.set(key.ref, true);
        this.#deps.adopt(key);
      },
    });
  }

  async #send(listing: Listing, request: Partial<PinRequest>, options: Abortable): Promise<void> {
    await this.#listings.exchange(listing, request, options);
    if (!listing.isAnswering) return;
    for (const { record } of request.add ?? [])
      this.#requested.set(record.manifest, new Set(this.#requested.get(record.manifest)).add(listing.host.peer));
    // When this seeder removed the replica itself, the host can receive it again as soon as it has space.
    for (const { manifest } of request.remove ?? []) this.#requested.get(manifest)?.delete(listing.host.peer);
  }
}
