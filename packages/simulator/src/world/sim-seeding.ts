// Models a cache miss. A host polls a seeder, and the daemon's real rule decides whether the host streams the image from
// Glance or waits while the seeder reads and signs it.
import type { ImageRef } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { fileBytesOf } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { createMissHistory, decideMiss } from '@quarry/seeder/misses';
import type { MissFacts, MissHistory } from '@quarry/seeder/misses';
import { OriginRead } from './origin-read.ts';
import type { Host, Seeding } from './world.ts';

/** A host that is waiting for a seeder to sign an image repeats its request at this interval. */
export const SEEDING_POLL_MS = 500;
/** The size of a seeding request, and of its response. */
const CALL_BYTES = 200;

/** Whether the image is a snapshot, which Quarry delivers as a prepared disk rather than as an ordinary download. */
export function isPrepared({ images }: Storm, image: number): boolean {
  return images[image]?.replicaHosts !== undefined || images[image]?.base !== undefined;
}

/** A seeder's queue of images to read from Glance, one at a time. */
export class SimSeeding implements Seeding {
  readonly #seeder: Host;
  readonly #history: MissHistory;
  /** The first image is being read. */
  readonly #queue = new Set<number>();
  #read: OriginRead | undefined;

  constructor(seeder: Host) {
    this.#seeder = seeder;
    const isUnsigned = (ref: ImageRef): boolean => !seeder.world.signed.has(Number(ref));
    this.#history = createMissHistory({ clock: clockOf(seeder), isUnsigned }, new AbortController());
  }

  /** Handles a host's poll, and returns whether the host should stream the image. The next poll retries a failed read. */
  poll(host: Host, image: number): boolean {
    if (this.#seeder.world.signed.has(image)) return false;
    const decision = decideMiss(this.#gatherFacts(host, image));
    if (decision === 'wait' || decision === 'stream-and-seed') this.#enqueue(image);
    if (decision === 'wait' || decision === 'defer') return false;
    this.#history.noteDirect(refOf(image), host.peer);
    return true;
  }

  #gatherFacts({ peer }: Host, image: number): MissFacts {
    const { world, receivedBytes } = this.#seeder;
    const { storm, limit, publicImages } = world;
    // The rule assumes real rates, so undo the scaling of the model.
    const unscaled = (bytes: number): number => bytes / (storm.rateScale ?? 1);
    const bytesOf = (one: number): number => unscaled(fileBytesOf(storm.images[one]));
    const queued = [...this.#queue, image];
    const ahead = queued.slice(0, queued.indexOf(image) + 1);
    const isUncachedUnshelve = isPrepared(storm, image);
    return {
      ...this.#history.poll({
        ref: refOf(image),
        peer,
        isUncachedUnshelve,
        workedBytes: unscaled(receivedBytes.origin),
      }),
      imageBytes: bytesOf(image),
      isPublic: publicImages.has(image),
      isOffered: false,
      isBeingRead: queued[0] === image && (this.#read?.receivedBytes ?? 0) > 0,
      hasWaiters: this.#queue.has(image),
      prepareWithinMs: isUncachedUnshelve ? Infinity : undefined, // tokens never expire
      aheadBytes: ahead.reduce((sum, one) => sum + bytesOf(one), 0),
      limitBytesPerSecond: unscaled(limit.bytesPerSecond),
    };
  }

  #enqueue(image: number): void {
    this.#queue.add(image);
    if (!this.#read) this.#readNext();
  }

  #readNext(): void {
    const [image] = this.#queue;
    if (image === undefined) return;
    const reader = this.#seeder;
    const onEnd = (isComplete: boolean): void => {
      if (isComplete) this.#sign(image);
      this.#queue.delete(image);
      this.#read = undefined;
      this.#readNext();
    };
    this.#read = new OriginRead({
      reader,
      bytes: fileBytesOf(reader.world.storm.images[image]),
      isCached: true,
      onEnd,
    });
  }

  /** Stops reading when the seeder dies. */
  close(): void {
    this.#read?.stop();
  }

  #sign(image: number): void {
    const seeder = this.#seeder;
    const { queue, packs, signed } = seeder.world;
    const wants = packs.chunksOfImage(image);
    seeder.cache.add(wants, queue.nowMs);
    seeder.fetcher.cached([...wants.keys()]);
    signed.add(image);
  }
}

function refOf(image: number): ImageRef {
  return String(image) as ImageRef;
}

/** Returns the part of a clock that the miss history uses. */
function clockOf(host: Host): Pick<Clock, 'now' | 'after'> {
  return {
    now: () => host.world.queue.nowMs,
    after(ms, callback) {
      let isCanceled = false;
      host.after(ms, () => {
        if (!isCanceled) callback();
      });
      return () => void (isCanceled = true);
    },
  };
}

/**
 * Polls the image's seeder, or the next one that is reachable, and calls `onStream` if it tells the host to stream the
 * image. Returns false if no seeder can read the image, in which case the host reads from Glance too.
 */
export function requestSeeding(host: Host, image: number, onStream: () => void): boolean {
  const { storm, candidates, wire, glance } = host.world;
  const first = image % storm.origin.seeders;
  const seeders = [...candidates.slice(first, storm.origin.seeders), ...candidates.slice(0, first)];
  const seeder = seeders.find((one) => one.isAlive && !wire.isBlocked(one.endpoint, host.endpoint));
  if (seeder === undefined || glance.fails !== undefined) return false;
  wire.send(host.endpoint, seeder.endpoint, CALL_BYTES, () => {
    if (!seeder.isAlive) return;
    const shouldStream = seeder.seeding.poll(host, image);
    wire.send(seeder.endpoint, host.endpoint, CALL_BYTES, () => {
      if (shouldStream) host.after(0, onStream);
    });
  });
  return true;
}

/**
 * Returns the packs that seeders lack at the start: those used only by `unread` images or by shelved snapshots. A seeder
 * fetches each delta to sign it, but cannot be expected to keep a whole night's. If the scenario rules out Glance as a
 * fallback, seeders keep the deltas.
 */
export function unseededPacks({ images, origin, faults }: Storm, unread: ReadonlySet<number>): ReadonlySet<number> {
  const hasFallback = origin.isReadable && faults.every(({ kind }) => kind !== 'originFails');
  const { kept = [], lacking = [] } = Object.groupBy(images, ({ replicaHosts }, image) =>
    unread.has(image) || (hasFallback && replicaHosts) ? 'lacking' : 'kept',
  );
  const packsOf = (some: Storm['images']): Set<number> =>
    new Set(some.flatMap(({ runs }) => runs.map(({ pack }) => pack)));
  return packsOf(lacking).difference(packsOf(kept));
}
