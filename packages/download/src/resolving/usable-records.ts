import { verifyImageRecord } from '@quarry/content';
import type { ImageHash, ImageRecord, ImageRef } from '@quarry/content';

/** The signing keys that this host trusts. */
export interface Trust {
  /** Raw Ed25519 public keys of 32 bytes each. In a daemon, this holds the cluster's key. */
  readonly keys: readonly Uint8Array[];
}

/** The expected properties of an image. An undefined property matches any record. */
export interface Expectation {
  readonly ref: ImageRef;
  readonly imageBytes?: number | undefined;
  /** The hash that the origin currently reports. The seeder must have signed exactly this hash. */
  readonly hash?: ImageHash | undefined;
  /** Only records published after this time (Unix milliseconds) match. */
  readonly publishedAfterMs?: number | undefined;
}

export function isTrusted({ keys }: Trust, { authority }: Pick<ImageRecord, 'authority'>): boolean {
  return keys.some((key) => Buffer.compare(key, authority) === 0);
}

/** Whether the record describes the expected image. Does not check who signed it. */
export function isCurrent(record: ImageRecord, { ref, imageBytes, hash, publishedAfterMs = -1 }: Expectation): boolean {
  if (record.ref !== ref || record.publishedAtMs <= publishedAfterMs) return false;
  if (imageBytes !== undefined && record.imageBytes !== imageBytes) return false;
  return hash === undefined || (record.hash?.algorithm === hash.algorithm && record.hash.value === hash.value);
}

/** Returns the records that a trusted seeder has validly signed for the expected image, newest first. */
export function usableRecords(records: readonly ImageRecord[], trust: Trust, expected: Expectation): ImageRecord[] {
  return records
    .filter((record) => isTrusted(trust, record) && isCurrent(record, expected) && hasValidSignature(record))
    .sort((a, b) => b.publishedAtMs - a.publishedAtMs);
}

/**
 * Returns the records that describe a different image under the same name as the first record. This happens when two
 * seeders each have a file with that name.
 */
export function conflictingRecords([chosen, ...others]: readonly ImageRecord[]): readonly ImageRecord[] {
  if (!chosen) return [];
  const { publisher, manifest, hash, imageBytes } = chosen;
  return others.filter(
    (record) =>
      Buffer.compare(record.publisher, publisher) !== 0 &&
      record.manifest !== manifest &&
      (hash === undefined || record.hash?.value !== hash.value || record.imageBytes !== imageBytes),
  );
}

function hasValidSignature(record: ImageRecord): boolean {
  try {
    verifyImageRecord(record);
    return true;
  } catch {
    return false; // only CONTENT_BAD_SIGNATURE is possible
  }
}
