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
  /** Size of the required base image data that no host has cached, counted once. */
  readonly baseImageBytes: number;
  /** Size of the required changed blocks, which the replica hosts have retained. */
  readonly changedBytes: number;
  /** The portion of `changedBytes` whose replica hosts have all failed. */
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
  const shelved = storm.images.filter(({ replicaHosts }) => replicaHosts !== undefined);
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
  const baseImages = setsOf(storm.images.filter(({ replicaHosts }) => replicaHosts === undefined));
  const changed = commonPackSets(needed, minusPackSets(setsOf(shelved), baseImages));
  const changedBytes = bytesOf(changed);
  if (changedBytes === 0) return undefined;
  const lostBytes = bytesOf(commonPackSets(changed, fromStore));
  const baseImageBytes = bytesOf(fromStore) - lostBytes;
  const allowedBytes =
    ALLOWED_AMPLIFICATION * (baseImageBytes + lostBytes) + ALLOWED_CHANGED_FRACTION * (changedBytes - lostBytes);
  return { baseImageBytes, changedBytes, lostBytes, allowedBytes: Math.floor(allowedBytes) };
}

/** Compares the bytes that the Glance store and the seeders sent to hosts, including messages, with the target. */
export function describeShelved({ changedBytes, lostBytes, allowedBytes }: ShelvedBytes, originBytes: number): string {
  const verdict = originBytes <= allowedBytes ? 'within' : 'ABOVE';
  const lost = lostBytes > 0 ? `, of which ${formatBytes(lostBytes)} had replicas only on dead hosts` : '';
  return (
    `the store and the seeders sent ${formatBytes(originBytes)} to hosts, ${verdict} the target of ` +
    `${formatBytes(allowedBytes)}. The hosts needed ${formatBytes(changedBytes)} of changed blocks${lost}`
  );
}
