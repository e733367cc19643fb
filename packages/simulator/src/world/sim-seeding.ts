// Models an image that no seeder has read yet. A host requests it from a seeder and waits, while the seeder reads the
// entire image from the Glance store and then signs it.
import { fileBytesOf } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { Transfer } from '../engine/transfer.ts';
import type { Host } from './world.ts';

/** A host that is waiting for a seeder to sign an image repeats its request at this interval. */
export const SEEDING_POLL_MS = 500;
/** The size of a seeding request, and of its response. */
const CALL_BYTES = 200;

/** A seeder's queue of images to read from Glance, one at a time. */
export class SimSeeding {
  readonly #seeder: Host;
  readonly #requested = new Set<number>();
  /** The first image is being read. */
  readonly #queue: number[] = [];

  constructor(seeder: Host) {
    this.#seeder = seeder;
  }

  /** Reads the image over the Glance store's link, subject to the rate limit, and then signs it. */
  request(image: number): void {
    if (this.#requested.has(image)) return;
    this.#requested.add(image);
    if (this.#queue.push(image) === 1) this.#readNext();
  }

  #readNext(): void {
    const [image] = this.#queue;
    if (image === undefined) return;
    const seeder = this.#seeder;
    const { storm, net, topology, limit } = seeder.world;
    const { generation } = seeder;
    seeder.after(storm.origin.readDelayMs, () => {
      void new Transfer(net, {
        bytes: fileBytesOf(storm.images[image]),
        links: [topology.store],
        maxBytesPerSecond: limit.bytesPerSecond,
        isAborted: () => seeder.generation !== generation,
        onDone: () => seeder.after(0, () => this.#sign(image)),
      });
    });
  }

  #sign(image: number): void {
    const seeder = this.#seeder;
    const { queue, packs, signed } = seeder.world;
    const wants = packs.chunksOfImage(image);
    seeder.cache.add(wants, queue.nowMs);
    seeder.fetcher.cached([...wants.keys()]);
    signed.add(image);
    this.#queue.shift();
    this.#readNext();
  }
}

/**
 * Sends a seeding request to the first reachable seeder. Returns false if no seeder can read the image, in which case
 * the host reads from Glance itself.
 */
export function requestSeeding(host: Host, image: number): boolean {
  const { candidates, wire, glance } = host.world;
  const seeder = candidates.find((one) => one.isSeeder && one.isAlive && !wire.isBlocked(one.endpoint, host.endpoint));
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
