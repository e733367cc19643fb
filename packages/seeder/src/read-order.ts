/**
 * Orders the queued images according to the rules in `fair-share.ts`, without scanning the queue.
 *
 * Images that the rules treat alike form a *class*, of which there are only a few. Within a class, each project has a
 * *lane*. An image that cannot start yet leaves its lane until its obstacle may be gone, so it is not examined again on
 * every call.
 */
import type { ImageRef } from '@quarry/content';
import { compareArrivals, compareTurns, followsBase, mayStart, shareOwnerOf, urgencyOf } from './fair-share.ts';
import { Heap } from './heap.ts';
import type { WatchedImage } from './watch-state.ts';

export interface ReadSlots {
  /** The images currently being read. */
  readonly busy: ReadonlySet<ImageRef>;
  /** See `mayStart`. Default: no limit. */
  readonly maxConcurrent?: number;
  /**
   * Whether to start only images that a download is waiting for, or that can be signed without reading the Glance
   * store.
   */
  readonly isOnlyUrgent?: boolean;
  /** Whether to hold back an image because a host is expected to offer it soon. */
  readonly expectsOffer?: (image: WatchedImage) => boolean;
}

type Project = string | undefined;

interface Entry {
  readonly image: WatchedImage;
  /** Breaks ties in the order in which the images were queued. */
  readonly serial: number;
  /** While the entry is delayed: the Unix time at which it returns to its lane. */
  dueAtMs: number;
}

interface Lane {
  readonly project: Project;
  readonly entries: Heap<Entry>;
}

interface ImageClass {
  /** Any image of the class. `mayStart` and `urgencyOf` give the same result for all of them. */
  readonly example: WatchedImage;
  readonly lanes: Map<Project, Lane>;
  readonly order: Heap<Lane>;
}

/** How often an image that is waiting for an offer is rechecked. */
const OFFER_CHECK_MS = 1000;

export class ReadOrder {
  readonly #entries = new Map<ImageRef, Entry>();
  readonly #classes = new Map<string, ImageClass>();
  readonly #delayed = new Heap<Entry>((a, b) => a.dueAtMs - b.dueAtMs);
  readonly #busy = new Set<Entry>();
  /** The entries that wait for each base image. */
  readonly #followers = new Map<ImageRef, Set<Entry>>();
  readonly #lastTurn = new Map<Project, number>();
  #turns = 0;
  #serials = 0;

  /** Adds, updates or, without `image`, removes a queued image. */
  set(ref: ImageRef, image: WatchedImage | undefined): void {
    const old = this.#entries.get(ref);
    if (old) this.#remove(old);
    if (image) {
      this.#serials += 1;
      const entry = { image, serial: old?.serial ?? this.#serials, dueAtMs: image.notBeforeMs };
      this.#entries.set(ref, entry);
      if (image.notBeforeMs > 0) this.#delayed.add(entry);
      else this.#enterLane(entry);
    } else this.#entries.delete(ref);
    const followers = this.#followers.get(ref);
    if (!followers || (old && image && isSameBase(old.image, image))) return;
    this.#followers.delete(ref);
    for (const follower of followers) this.#enterLane(follower);
  }

  /** Returns the next image to read, or undefined if none can start now, and records the turn for its project. */
  next(wallMs: number, slots: ReadSlots): WatchedImage | undefined {
    const { busy, maxConcurrent = Infinity, isOnlyUrgent = false } = slots;
    this.#resume(wallMs, busy);
    const reading = [...busy].flatMap((ref) => this.#entries.get(ref)?.image ?? []);
    const running = new Map(Array.from(Map.groupBy(reading, shareOwnerOf), ([project, all]) => [project, all.length]));
    const shares = { running, lastTurn: this.#lastTurn };
    const [best] = [...this.#classes.values()]
      .filter(({ example }) => (urgencyOf(example) > 0 || !isOnlyUrgent) && mayStart(example, reading, maxConcurrent))
      .flatMap((imageClass) => this.#findCandidates(imageClass, running, wallMs, slots))
      .sort((a, b) => compareTurns(a.image, b.image, shares) || compareEntries(a, b));
    if (best) this.#noteTurn(shareOwnerOf(best.image));
    return best?.image;
  }

  /** The Unix time at which the next delay ends. */
  get dueAtMs(): number | undefined {
    return this.#delayed.first?.dueAtMs;
  }

  #resume(wallMs: number, busy: ReadSlots['busy']): void {
    for (let entry = this.#delayed.first; entry && entry.dueAtMs <= wallMs; entry = this.#delayed.first) {
      this.#delayed.delete(entry);
      this.#enterLane(entry);
    }
    for (const entry of this.#busy) {
      if (busy.has(entry.image.ref)) continue;
      this.#busy.delete(entry);
      this.#enterLane(entry);
    }
  }

  /** Returns the first image of each lane, up to the first project that has no read running. */
  #findCandidates({ order }: ImageClass, running: ReadonlyMap<Project, number>, wallMs: number, slots: ReadSlots) {
    const candidates: Entry[] = [];
    const passed: Lane[] = [];
    for (let lane = order.first; lane; lane = order.first) {
      const entry = lane.entries.first as Entry;
      if (this.#setAside(entry, wallMs, slots)) continue;
      candidates.push(entry);
      if (!running.has(lane.project)) break;
      order.delete(lane);
      passed.push(lane);
    }
    for (const lane of passed) order.add(lane);
    return candidates;
  }

  /** Takes an entry out of its lane if it cannot start now, and returns whether it did. */
  #setAside(entry: Entry, wallMs: number, { busy, expectsOffer }: ReadSlots): boolean {
    const { image } = entry;
    const base = image.baseImage && this.#entries.get(image.baseImage)?.image;
    if (busy.has(image.ref)) this.#busy.add(entry);
    else if (followsBase(image, base))
      this.#followers.set(base.ref, (this.#followers.get(base.ref) ?? new Set<Entry>()).add(entry));
    else if (expectsOffer?.(image)) {
      entry.dueAtMs = wallMs + OFFER_CHECK_MS;
      this.#delayed.add(entry);
    } else return false;
    this.#leaveLane(entry);
    return true;
  }

  #noteTurn(project: Project): void {
    const places = [...this.#classes.values()].flatMap(({ lanes, order }) => {
      const lane = lanes.get(project);
      return lane ? { lane, order } : [];
    });
    for (const { lane, order } of places) order.delete(lane);
    this.#turns += 1;
    this.#lastTurn.set(project, this.#turns);
    for (const { lane, order } of places) order.add(lane);
  }

  #remove(entry: Entry): void {
    this.#leaveLane(entry);
    this.#delayed.delete(entry);
    this.#busy.delete(entry);
    if (entry.image.baseImage) this.#followers.get(entry.image.baseImage)?.delete(entry);
  }

  #enterLane(entry: Entry): void {
    this.#changeLane(entry.image, (entries) => entries.add(entry));
  }

  #leaveLane(entry: Entry): void {
    this.#changeLane(entry.image, (entries) => entries.delete(entry));
  }

  #changeLane(image: WatchedImage, change: (entries: Heap<Entry>) => void): void {
    const project = shareOwnerOf(image);
    const { lanes, order } = this.#classOf(image);
    const lane = lanes.get(project) ?? { project, entries: new Heap(compareEntries) };
    order.delete(lane);
    change(lane.entries);
    if (!lane.entries.first) return void lanes.delete(project);
    lanes.set(project, lane);
    order.add(lane);
  }

  #classOf(image: WatchedImage): ImageClass {
    const key = `${image.attempts > 1} ${urgencyOf(image)} ${image.priority} ${shareOwnerOf(image) === undefined}`;
    const known = this.#classes.get(key);
    if (known) return known;
    const turnOf = ({ project }: Lane): number => this.#lastTurn.get(project) ?? 0;
    const order = new Heap<Lane>(
      (a, b) => turnOf(a) - turnOf(b) || compareEntries(a.entries.first as Entry, b.entries.first as Entry),
    );
    const created = { example: image, lanes: new Map<Project, Lane>(), order };
    this.#classes.set(key, created);
    return created;
  }
}

function compareEntries(a: Entry, b: Entry): number {
  return compareArrivals(a.image, b.image) || a.serial - b.serial;
}

/** Whether `followsBase` gives the same results for both versions of a base image. */
function isSameBase(a: WatchedImage, b: WatchedImage): boolean {
  const fields = ['dedupScope', 'attempts', 'visibility', 'owner', 'baseImage'] as const;
  return fields.every((field) => a[field] === b[field]);
}
