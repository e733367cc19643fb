// Models an image that no seeder has read yet. A host requests it from a seeder and waits, while the seeder reads the
// entire image from Glance and then signs it. The seeder is located next to Glance, so this read does not cross the
// Glance store's link.
import type { Storm } from '@quarry/scenario';
import type { Host } from './world.ts';

/** A host that is waiting for a seeder to sign an image repeats its request at this interval. */
export const SEEDING_POLL_MS = 500;
/** The size of a seeding request, and of its response. */
const CALL_BYTES = 200;

/** A seeder's queue of images to read from Glance, one at a time. */
export class SimSeeding {
  readonly #seeder: Host;
  readonly #requested = new Set<number>();
  #freeAtMs = 0;

  constructor(seeder: Host) {
    this.#seeder = seeder;
  }

  /**
   * Reads and hashes the image at the speed of the Glance store's link, subject to the rate limit, and then signs it.
   */
  request(image: number): void {
    if (this.#requested.has(image)) return;
    this.#requested.add(image);
    const seeder = this.#seeder;
    const { storm, queue, packs, limit, signed } = seeder.world;
    const readMs = (1000 * packs.bytesOfImage(image)) / Math.min(storm.origin.bytesPerSecond, limit.bytesPerSecond);
    this.#freeAtMs = Math.max(this.#freeAtMs, queue.nowMs) + storm.origin.readDelayMs + readMs;
    seeder.after(this.#freeAtMs - queue.nowMs, () => {
      const wants = packs.chunksOfImage(image);
      seeder.cache.add(wants, queue.nowMs);
      seeder.fetcher.cached([...wants.keys()]);
      signed.add(image);
    });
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

/** Returns the packs that are used only by images that no seeder has read. */
export function unreadPacks({ images }: Storm): ReadonlySet<number> {
  const packsOf = (isUnread: boolean): Set<number> =>
    new Set(
      images.flatMap((image) => ((image.isUnread ?? false) === isUnread ? image.runs.map(({ pack }) => pack) : [])),
    );
  return packsOf(true).difference(packsOf(false));
}
