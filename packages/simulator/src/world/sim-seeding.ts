// An image that no seeder has read. A host asks a seeder for it, and waits. The seeder reads all of it from Glance, and
// only then signs it. The seeder is next to Glance, so this read does not cross the link of the image store.
import type { Storm } from '@quarry/scenario';
import type { Host } from './world.ts';

/** A waiting host repeats its request at this interval. */
export const SEEDING_POLL_MS = 500;
/** The size of a request, and of its answer. */
const CALL_BYTES = 200;

/** The images that one seeder reads, one after the other. */
export class SimSeeding {
  readonly #seeder: Host;
  readonly #requested = new Set<number>();
  #freeAtMs = 0;

  constructor(seeder: Host) {
    this.#seeder = seeder;
  }

  /** Reads and hashes as fast as the link of the image store sends, within the limit. Then signs the image. */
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

/** Asks the first seeder that the host can reach. False: no seeder can read the image, so the host reads Glance. */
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

/** The packs that only unread images use. */
export function unreadPacks({ images }: Storm): ReadonlySet<number> {
  const packsOf = (isUnread: boolean): Set<number> =>
    new Set(
      images.flatMap((image) => ((image.isUnread ?? false) === isUnread ? image.runs.map(({ pack }) => pack) : [])),
    );
  return packsOf(true).difference(packsOf(false));
}
