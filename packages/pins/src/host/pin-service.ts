/** Manages this host's pins. A pin is persisted only on the host that stores the image. */
import { asImage, isEmpty } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, PackId, PackCache } from '@quarry/content';
import { isTimeout, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { MAX_MEMBER_LIFETIME_MS, nameOfPin, ownerRules, refusedStatus } from '../pin.ts';
import type { PinAnswer, PinName, PinOwner, PinRequest, PinStatus, WantedPin } from '../pin.ts';
import type { Requester } from '../pin-calls.ts';
import { refusal } from '../pin-error.ts';
import { findRefusalReason } from './decide-request.ts';
import type { HostFacts } from './decide-request.ts';
import { findQuotaViolation, capacityForReplicas, totalBytesOf, unionOf } from './decide-space.ts';
import type { ReplicaCapacity, PinNeeds, Reservation, Space } from './decide-space.ts';
import { findPrivateBases, isBorrowedFrom } from './private-bases.ts';
import { createPinTable, keyOfPin } from './pin-table.ts';
import type { Pin, PinTable } from './pin-table.ts';
import type { PinWork } from './pin-work.ts';
import { RunningPin, type SettledPin } from './running-pin.ts';
import { sleepUnlessAborted } from '../sleep-unless-aborted.ts';

export interface PinServiceDeps extends Pick<HostFacts, 'self' | 'isSeeder' | 'isSigned' | 'hasTombstone'> {
  readonly cache: PackCache;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest' | 'countUses'>;
  readonly works: Readonly<Record<PinOwner, PinWork>>;
  readonly isDraining: () => boolean;
  /** Whether the peer has been banned cluster-wide or removed from the cluster. */
  readonly isExpelled: (peer: string) => boolean;
  /** Whether the peer is a seeder or an operator-approved node. */
  readonly isApproved: (peer: string) => boolean;
  readonly readSpace: () => Promise<Space>;
  /** Deletes an image from this host, unless a download is using it. */
  readonly deleteImage: (image: ImageRef) => Promise<void>;
  /** Called hourly with the pins whose image has been deleted. */
  readonly onOutlived: (pins: readonly Pin[]) => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

const CHECK_EVERY_MS = 5000;
/** How long a refused or removed pin is remembered, so that the reason can be reported to its requester. */
const KEEP_REFUSAL_MS = 60_000;
/** Grace period after startup in which hosts can renew lazy pins that expired while this seeder was down. */
const RENEWAL_GRACE_MS = 3_600_000;
const OUTLIVED_EVERY_MS = 3_600_000;
/** All hosts awaiting approval count as a single requester, because one join token can create any number of them. */
const WAITING_HOSTS = 'waiting';
const DELETED = 'the image was deleted or purged';
const EVICTED = 'evicted to free disk space on this host';

/**
 * Invariants:
 * - A saved pin survives a restart, and its download resumes.
 * - A pin is removed when it expires, on request, or together with its image (unless `outlivesImage` is set).
 * - A weak pin is also removed when the cache evicts one of its packs.
 * - Banning or removing a requester removes its pins.
 * - A new pin requested by another host fits within its quota. See `findQuotaViolation`.
 * - An untrusted host learns nothing about the pins of other requesters.
 */
export class PinService {
  readonly #deps: PinServiceDeps;
  readonly #table: PinTable;
  readonly #pins = new Map<string, RunningPin>();
  /**
   * Removals in progress. Tracked separately, because a newer pin with the same key may have replaced the entry in
   * `#pins`.
   */
  readonly #endings = new Set<Promise<void>>();
  readonly #closing = new AbortController();
  readonly #listeners: ((pin: SettledPin) => void)[] = [];
  #stopListening = (): void => {};
  #checking: Promise<void> = Promise.resolve();

  constructor(deps: PinServiceDeps) {
    this.#deps = deps;
    this.#table = createPinTable(deps.cache);
  }

  /** Loads the saved pins and starts the periodic check of all pins. Never rejects. */
  async open(): Promise<void> {
    this.#stopListening = this.#deps.cache.onAbsent((pack) => this.#onAbsent(pack));
    await this.#check();
    await Promise.all(this.#endings);
    this.#checking = this.#checkRegularly();
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error('the daemon is shutting down'));
    this.#stopListening();
    await this.#checking;
    await Promise.all([...Array.from(this.#pins.values(), (running) => running.stop()), ...this.#endings]);
  }

  /** Adds a listener for the outcome of each attempt to fill a pin, and for its removal. It must not throw. */
  onSettled(listener: (pin: SettledPin) => void): void {
    this.#listeners.push(listener);
  }

  /** Lists the active pins, including those that do not retain any data yet. */
  list(): readonly PinStatus[] {
    return this.#live().map((running) => running.status());
  }

  /** Returns the images that any of `owners` has pinned on this host. */
  imagesOf(...owners: readonly PinOwner[]): ReadonlySet<ImageRef> {
    return new Set(this.#live().flatMap(({ pin }) => (owners.includes(pin.owner) ? pin.image : [])));
  }

  async answer(request: PinRequest, from: Requester, { signal }: Abortable): Promise<PinAnswer> {
    this.#closing.signal.throwIfAborted();
    const removed = request.remove.flatMap((name) => this.#remove(name, from) ?? []);
    const added: RunningPin[] = [];
    const forbidden = request.remove.filter((name) => !mayChange(name, from));
    const refused = forbidden.map((name) =>
      refusedStatus(ownedBy(name, from), 'the requester is not allowed to remove this pin'),
    );
    for (const decided of await Promise.all(request.add.map((wanted) => this.#add(wanted, from))))
      if (decided instanceof RunningPin) added.push(decided);
      else refused.push(decided);
    await this.#awaitSettled([...added, ...removed], request.waitMs, { signal });
    const capacity = request.isListing && from.isTrusted ? await this.readCapacity() : undefined;

    const isVisible = ({ pin }: RunningPin): boolean => from.isTrusted || pin.requester === from.peer;
    const listed = request.isListing ? this.#live().filter(isVisible) : [];
    const reported = new Set([...added, ...removed.filter(({ state }) => state === 'ending'), ...listed]);
    const statuses = Array.from(reported, (running) => running.status());
    for (const running of added) running.isReported = true;
    return { ...capacity, pins: [...refused, ...statuses] };
  }

  /**
   * Creates an operator pin for whatever this host has cached of an image.
   * @throws PinError PIN_REFUSED
   */
  async pinLocal(name: Omit<PinName, 'owner'>): Promise<void> {
    const pin: Pin = { ...name, owner: 'operator', requester: '', untilMs: Infinity };
    const known = this.#pins.get(keyOfPin(pin));
    const running = known && !known.hasEnded ? known : this.#create(pin, undefined);
    running.start(known?.settled);
    await running.settled;
    if (running.state === 'refused' || running.state === 'failed') throw refusal(running.status().reason);
    await this.#endOthersOfImage(running);
  }

  /** Removes the operator pin of an image. Resolves to true if there was one. */
  async unpinLocal(image: ImageRef): Promise<boolean> {
    return (
      (await this.#endAll(({ pin }) => pin.owner === 'operator' && pin.image === image, 'the pin was removed')) > 0
    );
  }

  /** Removes the pins that depend on these image records. Must be called before the records are deleted. */
  async endWith(records: readonly ImageRecord[], { isWholeImage }: { readonly isWholeImage: boolean }): Promise<void> {
    await this.#load();
    const goesWith = ({ pin }: RunningPin, record: ImageRecord): boolean => {
      if (ownerRules[pin.owner].requester === 'none') return isWholeImage && pin.image === asImage(record).ref;
      return !ownerRules[pin.owner].outlivesImage && pin.image === record.ref && pin.manifest === record.manifest;
    };
    await this.#endAll((running) => records.some((record) => goesWith(running, record)), DELETED);
  }

  /** Removes all pins that other hosts have requested, and cancels their downloads. */
  async endRequested(reason: string): Promise<void> {
    await this.#endAll(({ pin }) => ownerRules[pin.owner].requester !== 'none', reason);
  }

  /**
   * Cancels the weak pins that are still downloading if the total size of all pins exceeds `allowedBytes`. Must be
   * called before the cache is shrunk to that size, because the cache cannot evict the packs of a running download.
   */
  async makeSpace(allowedBytes: number): Promise<void> {
    if (totalBytesOf(unionOf(this.#reservations())) <= allowedBytes) return;
    await this.#endAll(({ pin, state }) => ownerRules[pin.owner].isWeak && state === 'filling', EVICTED);
  }

  /** Creates or renews a pin. Resolves to a `PinStatus` only if the request is refused immediately. */
  async #add(wanted: WantedPin, from: Requester): Promise<RunningPin | PinStatus> {
    const { clock, isDraining } = this.#deps;
    const maxLifeMs = ownerRules[wanted.owner].requester === 'member' ? MAX_MEMBER_LIFETIME_MS : Infinity;
    const untilMs = clock.wallMs() + Math.min(wanted.lifeMs, maxLifeMs);
    const { shelvedOn, baseImage } = wanted;
    const pin = { ...ownedBy(nameOfPin(wanted), from), untilMs, shelvedOn, baseImage };
    const known = mayChange(pin, from) ? this.#pins.get(keyOfPin(pin)) : undefined;
    if (known && !known.hasEnded) {
      if (known.state === 'failed' && known.isReported) known.start();
      await known.renew(pin);
      return known;
    }
    // Return the ended pin once, so that the requester learns why it was removed. Skip pins loaded from a previous
    // daemon run (no `record`), which may belong to a different cluster.
    if (known?.record && !known.isReported) return known;
    // For an untrusted requester, refused pins count toward the limit too, because each occupies memory for a minute.
    const counted = from.isTrusted ? this.#live() : [...this.#pins.values()].filter((other) => other !== known);
    const pinCount = counted.filter(
      (other) => other.pin.owner === pin.owner && this.#quotaKeyOf(other.pin) === this.#quotaKeyOf(pin),
    ).length;
    const reason = findRefusalReason(wanted, from, { ...this.#deps, isDraining: isDraining(), pinCount });
    if (reason !== undefined) return refusedStatus(pin, reason);
    const running = this.#create(pin, wanted.record);
    running.start(known?.settled);
    // A snapshot has a new manifest after it changes owner. Remove the pin of the old manifest here, because a seeder
    // tracks only one replica of a snapshot per host and would never remove it.
    if (pin.owner === 'shelve') void this.#endOthersOfImage(running);
    return running;
  }

  async #endOthersOfImage(running: RunningPin): Promise<void> {
    const { owner, image } = running.pin;
    const isOlder = (other: RunningPin): boolean =>
      other !== running && other.pin.owner === owner && other.pin.image === image;
    await this.#endAll(isOlder, 'the image has a new manifest');
  }

  #remove(name: PinName, from: Requester): RunningPin | undefined {
    const pin = ownedBy(name, from);
    const running = mayChange(pin, from) ? this.#pins.get(keyOfPin(pin)) : undefined;
    if (!running) return undefined;
    const ending = this.#end(running, 'the pin was removed by its owner');
    running.isReported = true;
    if (pin.owner === 'shelve') void ending.then(() => this.#deleteReplica(pin.image));
    return running;
  }

  /**
   * Deletes a snapshot, and its private base image if no other snapshot here borrows from it, so that a tenant's data
   * does not linger on a host that should no longer store it. Never rejects.
   */
  async #deleteReplica(image: ImageRef): Promise<void> {
    const { catalog, logger } = this.#deps;
    try {
      const bases = await findPrivateBases(catalog, image);
      await this.#deleteUnlessPinned(image);
      for (const base of bases) {
        // A new replica can borrow from the base image, but the catalog shows that only once it has the manifest.
        await Promise.all(this.#live().flatMap(({ pin, settled }) => (pin.baseImage === base ? settled : [])));
        if (this.#closing.signal.aborted) return;
        if (!(await isBorrowedFrom(catalog, base))) await this.#deleteUnlessPinned(base);
      }
    } catch (error) {
      logger.error('cannot delete an unpinned snapshot', { image, error });
    }
  }

  async #deleteUnlessPinned(image: ImageRef): Promise<void> {
    if (!this.#live().some(({ pin }) => pin.image === image)) await this.#deps.deleteImage(image);
  }

  #create(pin: Pin, record: ImageRecord | undefined): RunningPin {
    const { works, clock, logger } = this.#deps;
    const reserve = (running: RunningPin, needs: PinNeeds): Promise<void> => this.#reserve(running, needs);
    const space = { reserve, readCapacity: () => this.readCapacity() };
    const onSettled = (settled: SettledPin): void => this.#listeners.forEach((listener) => listener(settled));
    const running = new RunningPin(
      { table: this.#table, work: works[pin.owner], ...space, onSettled, clock, logger },
      pin,
      record,
    );
    this.#pins.set(running.key, running);
    return running;
  }

  async #reserve(running: RunningPin, needs: PinNeeds): Promise<void> {
    const space = await this.#deps.readSpace();
    // Do not await below this line, or concurrent pins could reserve the same free space.
    const { pin, record } = running;
    const added = { needs, isReplica: pin.owner === 'shelve' };
    // Guests depend on the lazy pins from a previous daemon run, so keep those even if the cache has shrunk.
    const mustStay = record === undefined && !ownerRules[pin.owner].isWeak;
    const reason = findQuotaViolation({ ...added, quotaKey: this.#quotaKeyOf(pin) }, this.#reservations(), space);
    if (reason !== undefined && !mustStay) throw refusal(reason);
    running.reservation = added;
  }

  /** Returns the key of the quota that the pin counts against, or undefined for a shared pin. */
  #quotaKeyOf({ owner, requester }: Pin): string | undefined {
    if (ownerRules[owner].isShared) return undefined;
    return this.#deps.isApproved(requester) ? requester : WAITING_HOSTS;
  }

  /** Returns the space that replicas of shelved snapshots can use on this host. */
  async readCapacity(): Promise<ReplicaCapacity & { readonly isVacating: boolean }> {
    const { isDraining, readSpace } = this.#deps;
    // If the cache disk is failing, report zero capacity. The host's status reports the fault itself.
    const space = isDraining() ? undefined : await readSpace().catch(() => undefined);
    const local = this.list().filter(({ owner }) => ownerRules[owner].requester === 'none');
    const localBytes = local.reduce((sum, { presentBytes }) => sum + presentBytes, 0);
    if (!space) return { capacityBytes: 0, capacityWithBasesBytes: 0, isVacating: true };
    return { ...capacityForReplicas(this.#reservations(), localBytes, space), isVacating: false };
  }

  async #awaitSettled(pins: readonly RunningPin[], waitMs: number, { signal }: Abortable): Promise<void> {
    if (waitMs === 0) return;
    const settled = Promise.all(pins.map((running) => running.settled));
    try {
      await within(this.#deps.clock, waitMs, signal, (options) => unlessAborted(settled, options));
    } catch (error) {
      if (!isTimeout(error)) throw error;
    }
  }

  #onAbsent(pack: PackId): void {
    for (const running of this.#live()) {
      if (!ownerRules[running.pin.owner].isWeak || !running.packs.includes(pack)) continue;
      const present = this.#deps.cache.present(pack);
      // A seeder retains the descriptor of an evicted pack, so an empty pack also counts as evicted.
      const isEvicted = !present || (this.#deps.isSeeder && isEmpty(present));
      if (isEvicted) void this.#end(running, EVICTED);
      else if (running.state === 'complete') running.start();
    }
  }

  async #checkRegularly(): Promise<void> {
    const { signal } = this.#closing;
    const { clock, logger } = this.#deps;
    let outlivedAtMs = clock.now();
    while (await sleepUnlessAborted(clock, CHECK_EVERY_MS, { signal })) {
      await this.#check();
      if (clock.now() - outlivedAtMs < OUTLIVED_EVERY_MS) continue;
      outlivedAtMs = clock.now();
      await this.#reportOutlived().catch((error: unknown) =>
        logger.warn('cannot read the image records of pins', { error }),
      );
    }
  }

  async #reportOutlived(): Promise<void> {
    const outlived: Pin[] = [];
    for (const { pin } of this.#live())
      if (ownerRules[pin.owner].outlivesImage && (await this.#deps.catalog.findRecords(pin.image)).length === 0)
        outlived.push(pin);
    this.#deps.onOutlived(outlived);
  }

  async #check(): Promise<void> {
    const { clock, logger } = this.#deps;
    await this.#load().catch((error: unknown) => logger.warn('cannot load the saved pins from the cache', { error }));
    for (const running of this.#pins.values()) {
      if (running.state === 'refused' && running.stateAgeMs > KEEP_REFUSAL_MS) this.#forget(running);
      else if (running.pin.untilMs <= clock.wallMs()) void this.#end(running, 'the pin has expired');
      else if (this.#deps.isExpelled(running.pin.requester))
        void this.#end(running, 'the requesting host has left the cluster');
      else if (this.#isDeleted(running)) void this.#end(running, DELETED);
      else if (running.retryAtMs <= clock.now()) running.retry();
    }
  }

  /**
   * Whether the image of an incomplete pin has been deleted. Its record may not be in this host's catalog yet, so only
   * a tombstone reveals the deletion.
   */
  #isDeleted({ pin, record, state }: RunningPin): boolean {
    const isUnlisted = state !== 'complete';
    return (
      isUnlisted && !ownerRules[pin.owner].outlivesImage && record !== undefined && this.#deps.hasTombstone(record)
    );
  }

  async #load(): Promise<void> {
    const { found, lostKeys } = await this.#table.load();
    for (const key of lostKeys) {
      const running = this.#pins.get(key);
      if (running) void this.#end(running, "this host's cache has failed");
    }
    const graceUntilMs = this.#deps.clock.wallMs() + RENEWAL_GRACE_MS;
    for (const { pin } of found) {
      const known = this.#pins.get(keyOfPin(pin));
      if (known && !known.hasEnded) continue;
      const untilMs = pin.owner === 'lazy' ? Math.max(pin.untilMs, graceUntilMs) : pin.untilMs;
      this.#create({ ...pin, untilMs }, undefined).start(known?.settled);
    }
  }

  #end(running: RunningPin, reason: string): Promise<void> {
    const ending = running.end(reason);
    this.#endings.add(ending);
    return ending.then(() => void this.#endings.delete(ending));
  }

  /** Removes the matching pins, and resolves to how many there were. */
  async #endAll(which: (running: RunningPin) => boolean, reason: string): Promise<number> {
    const pins = this.#live().filter(which);
    await Promise.all(pins.map((running) => this.#end(running, reason)));
    return pins.length;
  }

  #forget(running: RunningPin): void {
    if (this.#pins.get(running.key) === running) this.#pins.delete(running.key);
  }

  #live(): readonly RunningPin[] {
    return [...this.#pins.values()].filter((running) => !running.hasEnded);
  }

  #reservations(): readonly Reservation[] {
    return this.#live().flatMap(({ pin, reservation }) =>
      reservation ? { ...reservation, quotaKey: this.#quotaKeyOf(pin) } : [],
    );
  }
}

function ownedBy(name: PinName, { peer }: Requester): Omit<Pin, 'untilMs'> {
  return ownerRules[name.owner].isShared ? { ...name, requester: '' } : { ...name, requester: peer };
}

function mayChange({ owner }: PinName, { isTrusted }: Requester): boolean {
  const { requester } = ownerRules[owner];
  return requester === 'member' || (requester === 'trusted' && isTrusted);
}
