import { digestOf, idBytes, packIdFrom } from '@quarry/content';
import type { DedupScope, ImageRef, ManifestId, PackId } from '@quarry/content';

// Key and value formats of the index. The first byte of a key identifies its type:
//   C  chunk         dedup scope (4 bytes of its digest), chunk digest (first 24 bytes)  →  locations
//   D  discarded     ID of a pack whose files must be deleted                            →  empty
//   K  use count     pack ID, or nothing for the checksum (see pack-uses.ts)             →  float64
//   L  last use      pack ID                                                             →  float64
//   M  manifest      manifest ID                                                         →  canonical encoding
//   N  named by      manifest ID, then ref, 0, publisher of a record that refers to it   →  empty
//   P  pack          pack ID                                                             →  pack entry
//   R  image record  ref, 0, publisher                                                   →  canonical encoding
//   U  pin           reason                                                              →  pack IDs, +1 byte if weak
//   W  waiting       ID of a pack whose chunks are not all indexed yet                   →  empty
// Chunk keys contain only 192 bits of the digest, which is enough to avoid collisions and makes the index 20% smaller.

const SCOPE_BYTES = 4;
const DIGEST_BYTES = 24;
const KEY_BYTES = 1 + SCOPE_BYTES + DIGEST_BYTES;

const kind = (letter: string): number => letter.charCodeAt(0);

export const packPrefix: Uint8Array = Uint8Array.of(kind('P'));
export const lastUsePrefix: Uint8Array = Uint8Array.of(kind('L'));
export const pinPrefix: Uint8Array = Uint8Array.of(kind('U'));
export const recordPrefix: Uint8Array = Uint8Array.of(kind('R'));
export const discardedPrefix: Uint8Array = Uint8Array.of(kind('D'));
export const unindexedPrefix: Uint8Array = Uint8Array.of(kind('W'));
export const usesPrefix: Uint8Array = Uint8Array.of(kind('K'));
export const usesChecksumKey: Uint8Array = Uint8Array.of(kind('K'));

/** Returns the index keys for chunks in one dedup scope. `digests` contains 32 bytes per chunk. */
export function chunkKeys(dedupScope: DedupScope, digests: Uint8Array): Uint8Array[] {
  const prefix = scopePrefix(dedupScope);
  const count = digests.length / 32;
  const block = new Uint8Array(count * KEY_BYTES);
  const keys: Uint8Array[] = [];
  // Copying byte by byte is faster here than creating typed array views.
  for (let i = 0; i < count; i += 1) {
    const at = i * KEY_BYTES;
    block[at] = kind('C');
    for (let j = 0; j < SCOPE_BYTES; j += 1) block[at + 1 + j] = prefix[j] ?? 0;
    for (let j = 0; j < DIGEST_BYTES; j += 1) block[at + 1 + SCOPE_BYTES + j] = digests[i * 32 + j] ?? 0;
    keys.push(block.subarray(at, at + KEY_BYTES));
  }
  return keys;
}

const prefixes = new Map<DedupScope, Uint8Array>();

function scopePrefix(dedupScope: DedupScope): Uint8Array {
  const known = prefixes.get(dedupScope);
  if (known) return known;
  const prefix = digestOf(Buffer.from(dedupScope)).subarray(0, SCOPE_BYTES);
  if (prefixes.size >= 1000) prefixes.clear(); // bound memory use when there are many projects
  prefixes.set(dedupScope, prefix);
  return prefix;
}

export function packKey(pack: PackId): Uint8Array {
  return Buffer.concat([packPrefix, idBytes(pack)]);
}

export function packOfKey(key: Uint8Array): PackId {
  return packIdFrom(key.subarray(1));
}

export function lastUseKey(pack: PackId): Uint8Array {
  return Buffer.concat([lastUsePrefix, idBytes(pack)]);
}

export function discardedKey(pack: PackId): Uint8Array {
  return Buffer.concat([discardedPrefix, idBytes(pack)]);
}

export function unindexedKey(pack: PackId): Uint8Array {
  return Buffer.concat([unindexedPrefix, idBytes(pack)]);
}

export function usesKey(pack: PackId): Uint8Array {
  return Buffer.concat([usesPrefix, idBytes(pack)]);
}

export function pinKey(reason: string): Uint8Array {
  return Buffer.concat([pinPrefix, Buffer.from(reason)]);
}

export function reasonOfKey(key: Uint8Array): string {
  return Buffer.from(key.subarray(1)).toString();
}

export function manifestKey(manifest: ManifestId): Uint8Array {
  return Buffer.concat([Uint8Array.of(kind('M')), idBytes(manifest)]);
}

/** Key prefix of all image records for a ref. A ref cannot contain control characters, so a zero byte terminates it. */
export function refPrefix(ref: ImageRef): Uint8Array {
  return Buffer.concat([recordPrefix, Buffer.from(ref), Uint8Array.of(0)]);
}

export function recordKey(ref: ImageRef, publisher: Uint8Array): Uint8Array {
  return Buffer.concat([refPrefix(ref), publisher]);
}

/** Key prefix of the reverse index from a manifest to the image records that refer to it. */
export function namedByPrefix(manifest: ManifestId): Uint8Array {
  return Buffer.concat([Uint8Array.of(kind('N')), idBytes(manifest)]);
}

export function namedByKey(manifest: ManifestId, record: Uint8Array): Uint8Array {
  return Buffer.concat([namedByPrefix(manifest), record.subarray(1)]);
}
