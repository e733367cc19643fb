import { verifyImageRecord } from '@quarry/content';
import type { ImageHash, ImageRecord, ImageRef } from '@quarry/content';

/** The signatures that this host believes. */
export interface Trust {
  /** Raw Ed25519 public keys, 32 bytes each. A daemon has the key of its cluster here. */
  readonly keys: readonly Uint8Array[];
}

/** What the caller knows about an image. Undefined values match every record. */
export interface Expectation {
  readonly ref: ImageRef;
  readonly imageBytes?: number | undefined;
  /** The hash that the origin states now. The seeder must have signed exactly this one. */
  readonly hash?: ImageHash | undefined;
  /** Only later records count. Unix milliseconds. */
  readonly publishedAfterMs?: number | undefined;
}

export function isTrusted({ keys }: Trust, { authority }: Pick<ImageRecord, 'authority'>): boolean {
  return keys.some((key) => Buffer.compare(key, authority) === 0);
}

/** Whether the record describes the expected image. This does not check who has signed it. */
export function isCurrent(record: ImageRecord, { ref, imageBytes, hash, publishedAfterMs = -1 }: Expectation): boolean {
  if (record.ref !== ref || record.publishedAtMs <= publishedAfterMs) return false;
  if (imageBytes !== undefined && record.imageBytes !== imageBytes) return false;
  return hash === undefined || (record.hash?.algorithm === hash.algorithm && record.hash.value === hash.value);
}

/** The records that this host believes: a seeder has signed them for the expected image. Latest first. */
export function usableRecords(records: readonly ImageRecord[], trust: Trust, expected: Expectation): ImageRecord[] {
  return records
    .filter((record) => isTrusted(trust, record) && isCurrent(record, expected) && hasValidSignature(record))
    .sort((a, b) => b.publishedAtMs - a.publishedAtMs);
}

/** Records of other images under the name of the first record. Two seeders may each have a file of that name. */
export function rivalsOf([chosen, ...others]: readonly ImageRecord[]): readonly ImageRecord[] {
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
    return false; // the one thing it throws: CONTENT_BAD_SIGNATURE
  }
}
