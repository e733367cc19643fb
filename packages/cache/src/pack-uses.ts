/**
 * Maintains a use count per pack: the number of image records whose manifest uses the pack. The counts make it possible
 * to delete an image without reading any other image.
 *
 * Index corruption can destroy a record, a manifest or a count, so the index also stores a checksum of the records that
 * were counted. If the checksum does not match the records, the counts are rebuilt from all manifests.
 */
import type { ImageRecord, Manifest, ManifestId, PackId } from '@quarry/content';
import { namedByPrefix, usesChecksumKey, usesKey, usesPrefix } from './database-keys.ts';
import type { Database, DatabaseWrite } from './database.ts';

export interface UseChange {
  readonly manifest: Pick<Manifest, 'id' | 'packs'>;
  /** Change in the number of image records that refer to the manifest. Negative when records are removed. */
  readonly records: number;
}

const NUMBER_BYTES = 8;
/**
 * Number of leading hex digits of each manifest ID that are added to the checksum. The sum is exact for up to 2^25
 * records.
 */
const CHECKSUM_DIGITS = 7;

/** Returns the use count of each pack, in the same order as `packs`. */
export async function readUses(database: Database, packs: readonly PackId[]): Promise<number[]> {
  return (await database.findMany(packs.map(usesKey))).map(decodeNumber);
}

/** Returns those packs of a manifest that are also used by an image record with a different manifest. */
export async function findSharedPacks(
  database: Database,
  manifest: ManifestId,
  packs: readonly PackId[],
): Promise<ReadonlySet<PackId>> {
  const uses = await readUses(database, packs);
  const ownUses = (await Array.fromAsync(database.scan(namedByPrefix(manifest)))).length;
  return new Set(packs.filter((_, i) => (uses[i] ?? 0) > ownUses));
}

/**
 * Returns the database writes that apply these changes to the use counts. The caller must not make other changes until
 * it has written them.
 */
export async function changeUses(database: Database, changes: readonly UseChange[]): Promise<DatabaseWrite[]> {
  const added = new Map<PackId, number>();
  let checksum = decodeNumber(await database.find(usesChecksumKey));
  for (const { manifest, records } of changes) {
    checksum += records * checksumOf(manifest.id);
    for (const pack of manifest.packs) added.set(pack, (added.get(pack) ?? 0) + records);
  }
  const before = await readUses(database, [...added.keys()]);
  const counts = [...added].map(([pack, uses], i) => writeOf(usesKey(pack), (before[i] ?? 0) + uses));
  return [...counts, writeOf(usesChecksumKey, checksum)];
}

/**
 * Rebuilds the use counts unless the stored checksum matches `records`, which must be all image records. Holds only one
 * manifest in memory at a time.
 */
export async function repairUses(
  database: Database,
  records: readonly ImageRecord[],
  findManifest: (id: ManifestId) => Promise<Manifest | undefined>,
): Promise<void> {
  const expected = records.reduce((sum, { manifest }) => sum + checksumOf(manifest), 0);
  if (decodeNumber(await database.find(usesChecksumKey)) === expected) return;
  const deletions = await Array.fromAsync(database.scan(usesPrefix), ({ key }) => writeOf(key, 0));
  await database.write(deletions, { isDurable: false });
  for (const [id, naming] of Map.groupBy(records, ({ manifest }) => manifest)) {
    const manifest = await findManifest(id);
    if (!manifest) continue;
    await database.write(await changeUses(database, [{ manifest, records: naming.length }]), { isDurable: false });
  }
}

function checksumOf(id: ManifestId): number {
  return Number.parseInt(id.slice(0, CHECKSUM_DIGITS), 16);
}

/** A count of zero is stored by deleting the entry. */
function writeOf(key: Uint8Array, number: number): DatabaseWrite {
  if (number <= 0) return { key, value: undefined };
  const value = Buffer.alloc(NUMBER_BYTES);
  value.writeDoubleBE(number);
  return { key, value };
}

function decodeNumber(value: Uint8Array | undefined): number {
  return value?.length === NUMBER_BYTES ? Buffer.from(value).readDoubleBE() : 0;
}
