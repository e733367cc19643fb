import { addPackSets, minusPackSets } from '@quarry/content';
import { bytesOf, commonPackSets, demandOf, packSetsOf } from '@quarry/content/bound';
import type { PackSets } from '@quarry/content/bound';
import { formatBytes } from '@quarry/runtime';
import type { Storm } from '../storm.ts';

/** The bytes that hosts need in a storm with shelved snapshots, and the limit for the link of the store. */
export interface ShelvedBytes {
  /** One copy of the needed data that no host has: the base images of the snapshots. */
  readonly baseImageBytes: number;
  /** The needed data that the shelving hosts have kept. */
  readonly changedBytes: number;
  /** The part of `changedBytes` that dead hosts have shelved. Only real daemons have a second copy of it. */
  readonly lostBytes: number;
  /** The promise: 1.05 copies of the base image and of the lost bytes, and 2 % of the other changed bytes. */
  readonly allowedBytes: number;
}

const ALLOWED_COPIES = 1.05;
const ALLOWED_CHANGED_PART = 0.02;

/** Plain bytes. Undefined if no host needs data of an image that was shelved before the start. */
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
    ALLOWED_COPIES * (baseImageBytes + lostBytes) + ALLOWED_CHANGED_PART * (changedBytes - lostBytes);
  return { baseImageBytes, changedBytes, lostBytes, allowedBytes: Math.floor(allowedBytes) };
}

/** Compares the bytes that have left the store, including messages, with the promise. */
export function describeShelved(shelved: ShelvedBytes, storeBytes: number): string {
  const { baseImageBytes, changedBytes, lostBytes, allowedBytes } = shelved;
  // Hosts can have a part of the base image already, so the store can send less than one copy.
  const beyondBaseBytes = Math.max(0, storeBytes - baseImageBytes);
  const percentOf = (bytes: number): string => `${((100 * beyondBaseBytes) / bytes).toFixed(2)} %`;
  const lost = lostBytes > 0 ? `, which is ${percentOf(lostBytes)} of the ${formatBytes(lostBytes)} of dead hosts` : '';
  const verdict = storeBytes <= allowedBytes ? 'within' : 'MORE than';
  return (
    `the store sent ${formatBytes(storeBytes)}, ${verdict} the allowed ${formatBytes(allowedBytes)}: ` +
    `one copy of the base image (${formatBytes(baseImageBytes)}), ` +
    `and ${percentOf(changedBytes)} of the ${formatBytes(changedBytes)} that guests have changed${lost}`
  );
}
