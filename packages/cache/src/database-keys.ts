import { digestOf, idBytes, packIdFrom } from '@quarry/content';
import type { DedupScope, ImageRef, ManifestId, PackId } from '@quarry/content';

// Keys and values of the index. The first byte of a key is its kind:
//   C  chunk         domain (4 bytes of its digest), digest (its first 24)  →  locations
//   D  discarded     pack id, whose files are to be removed               →  nothing
//   K  uses          pack id; or nothing, for the checksum (pack-uses.ts)   →  float64
//   L  last use      pack id                                                →  float64
//   M  manifest      manifest id                                            →  its canonical bytes
//   N  named by      manifest id, ref, 0, publisher                         →  nothing
//   P  pack          pack id                                                →  pack record
//   R  image record  ref, 0, publisher                                      →  its canonical bytes
//   U  pin           reason                                                 →  pack ids, and one byte if it is weak
//   W  waiting       pack id, if some of its chunks are not in the index    →  nothing
// Keys contain only 192 bits of a digest, which is enough against collisions and makes the index a fifth smaller.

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

/** Returns keys for many chunks of a domain. `digests` contains 32 bytes for each. */
export function chunkKeys(dedupScope: DedupScope, digests: Uint8Array): Uint8Array[] {
  const prefix = scopePrefix(dedupScope);
  const count = digests.length / 32;
  const block = new Uint8Array(count * KEY_BYTES);
  const keys: Uint8Array[] = [];
  // Copies single bytes, because creating views would take longer.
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
  if (prefixes.size >= 1000) prefixes.clear(); // an entry is small, but there may be many projects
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

/** Prefix of all records of a ref. A ref contains no control characters, so 0 ends it. */
export function refPrefix(ref: ImageRef): Uint8Array {
  return Buffer.concat([recordPrefix, Buffer.from(ref), Uint8Array.of(0)]);
}

export function recordKey(ref: ImageRef, publisher: Uint8Array): Uint8Array {
  return Buffer.concat([refPrefix(ref), publisher]);
}

/** Prefix of the keys of all records that name a manifest. */
export function namedByPrefix(manifest: ManifestId): Uint8Array {
  return Buffer.concat([Uint8Array.of(kind('N')), idBytes(manifest)]);
}

export function namedByKey(manifest: ManifestId, record: Uint8Array): Uint8Array {
  return Buffer.concat([namedByPrefix(manifest), record.subarray(1)]);
}
