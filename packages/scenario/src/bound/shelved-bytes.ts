import { addPackSets, minusPackSets } from '@quarry/content';
import { bytesOf, commonPackSets, demandOf, packSetsOf } from '@quarry/content/bound';
import type { PackSets } from '@quarry/content/bound';
import { formatBytes } from '@quarry/runtime';
import type { Storm } from '../storm.ts';

/**
 * How much data hosts need to unshelve previously shelved snapshots, and how much of it should come from the Glance
 * store.
 */
export interface ShelvedBytes {
  /** Size of the required data that no host has cached (the snapshots' base images), counted once. */
  readonly baseImageBytes: number;
  /** Size of the required changed blocks, which the shelving hosts have retained. */
  readonly changedBytes: number;
  /**
   * The portion of `changedBytes` that was shelved on hosts that have since failed. Real daemons keep a second replica
   * of this data, but the simulator does not.
   */
  readonly lostBytes: number;
  /**
   * Target for reads from the Glance store: 1.05x the sum of `baseImageBytes` and `lostBytes`, plus 2% of the remaining
   * changed bytes.
   */
  readonly allowedBytes: number;
}

const ALLOWED_AMPLIFICATION = 1.05;
const ALLOWED_CHANGED_FRACTION = 0.02;

/**
 * Computes the data required to unshelve previously shelved snapshots, in uncompressed bytes. Returns undefined if no
 * host needs data from an image that was shelved before the start.
 */
export function shelvedBytesOf(storm: Storm): ShelvedBytes | undefined {
  const shelved = storm.images.filter(({ shelvedOn }) => shelvedOn !== undefined);
  if (shelved.length === 0) return undefined;
  const needed: PackSets = new Map();
  const fromStore: PackSets = new Map();
  for (const { fresh, unique } of demandOf(storm)) {
    addPackSets(needed, fresh);
    addPackSets(fromStore, unique);
  }
  const setsOf = (images: Storm['images']): PackSets =>
    packSetsOf(
      images.flatMap(({ runs }) => runs),
      storm.packs,
    );
  const baseImages = setsOf(storm.images.filter(({ shelvedOn }) => shelvedOn === undefined));
  const changed = commonPackSets(needed, minusPackSets(setsOf(shelved), baseImages));
  const changedBytes = bytesOf(changed);
  if (changedBytes === 0) return undefined;
  const lostBytes = bytesOf(commonPackSets(changed, fromStore));
  const baseImageBytes = bytesOf(fromStore) - lostBytes;
  const allowedBytes =
    ALLOWED_AMPLIFICATION * (baseImageBytes + lostBytes) + ALLOWED_CHANGED_FRACTION * (changedBytes - lostBytes);
  return { baseImageBytes, changedBytes, lostBytes, allowedBytes: Math.floor(allowedBytes) };
}

/** Formats a comparison of the bytes read from the Glance store (including protocol messages) with the target. */
export function describeShelved(shelved: ShelvedBytes, storeBytes: number): string {
  const { baseImageBytes, changedBytes, lostBytes, allowedBytes } = shelved;
  // Hosts may already have part of the base image cached, so the store can send less than the full base image.
  const beyondBaseBytes = Math.max(0, storeBytes - baseImageBytes);
  const percentOf = (bytes: number): string => `${((100 * beyondBaseBytes) / bytes).toFixed(2)}%`;
  const lost =
    lostBytes > 0 ? `, or ${percentOf(lostBytes)} of the ${formatBytes(lostBytes)} shelved on dead hosts` : '';
  const verdict = storeBytes <= allowedBytes ? 'within' : 'ABOVE';
  return (
    `read ${formatBytes(storeBytes)} from the Glance store, ${verdict} the target of ` +
    `${formatBytes(allowedBytes)}: the base image once (${formatBytes(baseImageBytes)}), plus ` +
    `${percentOf(changedBytes)} of the ${formatBytes(changedBytes)} of changed blocks${lost}`
  );
}
