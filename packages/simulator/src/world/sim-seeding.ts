// Models an image that no seeder has read yet. A host requests it from a seeder and waits, while the seeder reads the
// entire image from the Glance store and then signs it.
import { fileBytesOf } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { OriginRead } from './origin-read.ts';
import type { Host } from './world.ts';

/** A host that is waiting for a seeder to sign an image repeats its request at this interval. */
export const SEEDING_POLL_MS = 500;
/** The size of a seeding request, and of its response. */
const CALL_BYTES = 200;

/** A seeder's queue of images to read from Glance, one at a time. */
export class SimSeeding {
  readonly #seeder: Host;
  /** The first image is being read. */
  readonly #queue = new Set<number>();
  #read: OriginRead | undefined;

  constructor(seeder: Host) {
    this.#seeder = seeder;
  }

  /** Reads the image within the cluster's limits, and then signs it. The next request retries a failed read. */
  request(image: number): void {
    if (this.#seeder.world.signed.has(image) || this.#queue.has(image)) return;
    this.#queue.add(image);
    if (this.#queue.size === 1) this.#readNext();
  }

  #readNext(): void {
    const [image] = this.#queue;
    if (image === undefined) return;
    const reader = this.#seeder;
    const onEnd = (isComplete: boolean): void => {
      if (isComplete) this.#sign(image);
      this.#queue.delete(image);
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

/**
 * Sends a seeding request to the image's seeder, or to the next one that is reachable. Returns false if no seeder can read the image, in which case
 * the host reads from Glance itself.
 */
export function requestSeeding(host: Host, image: number): boolean {
  const { storm, candidates, wire, glance } = host.world;
  const first = image % storm.origin.seeders;
  const seeders = [...candidates.slice(first, storm.origin.seeders), ...candidates.slice(0, first)];
  const seeder = seeders.find((one) => one.isAlive && !wire.isBlocked(one.endpoint, host.endpoint));
  if (seeder === undefined || glance.fails !== undefined) return false;
  wire.send(host.endpoint, seeder.endpoint, CALL_BYTES, () => {
    wire.charge(seeder.endpoint, host.endpoint, CALL_BYTES);
    seeder.seeding.request(image);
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
