/** Plans the golden images of the month test: base images that are private, or shared with one other project. */
import { FIRST_GOLDEN } from './guest-disks.ts';

export interface GoldenImage {
  readonly base: number;
  readonly owner: number;
  /** The project that boots from the image. The image is shared if this is not its owner. */
  readonly user: number;
}

export interface Withdrawal {
  readonly base: number;
  readonly kind: 'deleted' | 'unshared';
}

export interface GoldenDay {
  /** Published before the boots. */
  readonly published: readonly GoldenImage[];
  /** The images that their users can download during the day's boots and shelves. */
  readonly available: readonly GoldenImage[];
  /** Happens between the shelves and the unshelves. */
  readonly withdrawal: Withdrawal | undefined;
}

/** A private image that predates Quarry's installation, and is available all month. */
export const OLD_GOLDEN: GoldenImage = { base: FIRST_GOLDEN, owner: 0, user: 0 };

const CYCLE_DAYS = 5;

/**
 * Each cycle publishes a private and a shared image on its first day. The private one is deleted in the second night.
 * The shared one is unshared in the third night, and deleted in the fifth.
 */
export function planGoldenDay(day: number, projects: number): GoldenDay {
  const cycle = Math.floor((day - 1) / CYCLE_DAYS);
  const owner = cycle % projects;
  const own = { base: OLD_GOLDEN.base + 1 + 2 * cycle, owner, user: owner };
  const shared = { base: own.base + 1, owner, user: (owner + 1) % projects };
  const quiet = { published: [], available: [], withdrawal: undefined };
  switch (day % CYCLE_DAYS) {
    case 1:
      return { ...quiet, published: [own, shared], available: [own, shared] };
    case 2:
      return { ...quiet, available: [own, shared], withdrawal: { base: own.base, kind: 'deleted' } };
    case 3:
      return { ...quiet, available: [shared], withdrawal: { base: shared.base, kind: 'unshared' } };
    case 4:
      return quiet;
    default:
      return { ...quiet, withdrawal: { base: shared.base, kind: 'deleted' } };
  }
}
