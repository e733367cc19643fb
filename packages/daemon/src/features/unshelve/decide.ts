import { isInstanceId, limits, verifyImageRecord } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import type { ClusterMap } from '@quarry/qcow2';

/** An image that names an instance and its original image. Users can set these properties, so they prove nothing. */
export interface Snapshot extends GlanceImage {
  readonly instance: string;
  readonly baseImage: ImageRef;
}

export function isSnapshot(image: GlanceImage): image is Snapshot {
  return image.baseImage !== undefined && image.instance !== undefined && isInstanceId(image.instance);
}

/** Judges publishers by their public keys. */
export interface Publishers {
  /** Whether it is a seeder that this host trusts, or this host. */
  readonly trustsKey: (publisher: Uint8Array) => boolean;
  readonly isBanned: (publisher: Uint8Array) => boolean;
}

/** Why no disk can be prepared from this snapshot, as a clause. Undefined: it can. */
export function findObstacle({ name, diskFormat, isSigned }: Snapshot): string | undefined {
  // Another snapshot of the instance may be in use for another purpose at the same moment.
  if (!name.endsWith('-shelved'))
    return 'its name does not end with "-shelved", the ending that Nova uses for a shelve';
  if (diskFormat !== 'qcow2') return `its format is ${diskFormat ?? 'unknown'}, not qcow2`;
  if (isSigned) return 'it has a signature, which Nova may verify';
  return undefined;
}

/**
 * Chooses a record that describes the content of this snapshot truthfully: that of a trusted publisher, who has read
 * the snapshot from Glance, or that of the host through which Nova uploaded it. Nova uploads a snapshot once. So if two
 * hosts claim the upload and name different content, one of them lies.
 */
export function chooseProof(
  { ref, domain, instance, imageBytes, hash }: Snapshot,
  records: readonly ImageRecord[],
  { trustsKey, isBanned }: Publishers,
): ImageRecord | { readonly reason: string } {
  const matching = records.filter(
    (record) =>
      record.ref === ref &&
      record.domain === domain &&
      record.imageBytes === imageBytes &&
      record.hash?.algorithm === hash.algorithm &&
      record.hash.value === hash.value &&
      !isBanned(record.publisher) &&
      isValid(record),
  );
  const trusted = matching.find(({ publisher }) => trustsKey(publisher));
  if (trusted) return trusted;
  const proofs = matching.filter((record) => record.instance === instance);
  const [proof] = proofs;
  if (!proof) return { reason: 'no seeder has it, and Nova did not upload it through Quarry' };
  const isOther = ({ manifest, publisher }: ImageRecord): boolean =>
    manifest !== proof.manifest && Buffer.compare(publisher, proof.publisher) !== 0;
  if (proofs.some(isOther)) return { reason: 'two hosts describe its content differently, so one of them is wrong' };
  return proof;
}

/**
 * Removes records that this host has signed without checking the hash of the image. It signs such records when it keeps
 * images for other hosts, and those hosts may lie.
 */
export async function withoutUnchecked(
  records: readonly ImageRecord[],
  {
    isOwn,
    catalog,
  }: { readonly isOwn: (publisher: Uint8Array) => boolean; readonly catalog: Pick<ImageCatalog, 'findVerified'> },
): Promise<readonly ImageRecord[]> {
  const checked = await Promise.all(
    records.map(async ({ publisher, manifest, hash }) => {
      if (!isOwn(publisher)) return true;
      return hash !== undefined && (await catalog.findVerified(manifest))?.value === hash.value;
    }),
  );
  return records.filter((_, index) => checked[index]);
}

function isValid(record: ImageRecord): boolean {
  try {
    verifyImageRecord(record);
    return true;
  } catch {
    return false;
  }
}

/** How an instance's disk differs from the original image. Clusters and chunks have 64 KiB. */
export interface DiskPlan {
  /** Guest clusters with data of their own, in the order in which the snapshot's file has them. */
  readonly data: Uint32Array;
  /** For each of them: the chunk of the snapshot's file that has its data. */
  readonly chunks: Uint32Array;
  /** Guest clusters that became zeros. */
  readonly zeroed: Uint32Array;
}

/** Digests are compared by words of 4 bytes. */
const WORDS = limits.digestBytes / 4;
const ZEROS = new Uint32Array(WORDS);

/**
 * Compares a snapshot with the raw original image by their digests: 32 bytes for each 64 KiB, all zero for zeros.
 * `snapshotDigests` are those of the qcow2 file, `originalDigests` those of the guest's data. After the end of the
 * original image the guest reads zeros.
 */
export function planDisk({ clusters }: ClusterMap, snapshotDigests: Uint8Array, originalDigests: Uint8Array): DiskPlan {
  const snapshot = wordsOf(snapshotDigests);
  const original = wordsOf(originalDigests);
  const data: number[] = [];
  const zeroed: number[] = [];
  for (let guest = 0; guest < clusters.length; guest += 1) {
    const chunk = clusters[guest] ?? 0;
    const isZeros = chunk === 0 || isSame(snapshot, chunk, ZEROS, 0);
    if (isZeros ? isSame(ZEROS, 0, original, guest) : isSame(snapshot, chunk, original, guest)) continue;
    (isZeros ? zeroed : data).push(guest);
  }
  data.sort((a, b) => (clusters[a] ?? 0) - (clusters[b] ?? 0));
  return {
    data: Uint32Array.from(data),
    chunks: Uint32Array.from(data, (guest) => clusters[guest] ?? 0),
    zeroed: Uint32Array.from(zeroed),
  };
}

function isSame(a: Uint32Array, aIndex: number, b: Uint32Array, bIndex: number): boolean {
  for (let word = 0; word < WORDS; word += 1)
    if ((a[aIndex * WORDS + word] ?? 0) !== (b[bIndex * WORDS + word] ?? 0)) return false;
  return true;
}

function wordsOf(digests: Uint8Array): Uint32Array {
  const { buffer, byteOffset, byteLength } = digests.byteOffset % 4 === 0 ? digests : new Uint8Array(digests);
  return new Uint32Array(buffer, byteOffset, byteLength / 4);
}
