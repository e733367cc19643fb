/**
 * Writes qcow2 files with layouts that qemu-img does not produce. QEMU can read them, although they have no refcounts.
 */
export interface Qcow2Layout {
  readonly virtualBytes: number;
  /** Guest cluster data by cluster number, written to the file in map order. */
  readonly clusters: ReadonlyMap<number, Uint8Array>;
  /** Guest clusters that read as zeros even if they have data. */
  readonly zeroed?: readonly number[];
  readonly clusterBytes?: number;
  /** Number of data clusters before the L2 tables. */
  readonly tablesAfter?: number;
}

const ENTRY_BYTES = 8;
const USED_ONCE = 1n << 63n;
/** The first cluster after the header, the refcount table and the L1 table. */
const FIRST_FREE_CLUSTER = 3;

export function writeQcow2(layout: Qcow2Layout): Buffer {
  const { virtualBytes, clusters, zeroed = [], clusterBytes = 65_536 } = layout;
  const entries = clusterBytes / ENTRY_BYTES;
  const tablesAfter = Math.min(clusters.size, layout.tablesAfter ?? 0);
  const tables = [...new Set([...clusters.keys(), ...zeroed].map((cluster) => Math.floor(cluster / entries)))];
  const file = Buffer.alloc((FIRST_FREE_CLUSTER + tables.length + clusters.size) * clusterBytes);
  file.write('QFI\xfb', 'latin1');
  const l1Entries = Math.ceil(virtualBytes / entries / clusterBytes);
  const headerFields = { 4: 3, 20: Math.log2(clusterBytes), 36: l1Entries, 44: 2 * clusterBytes, 52: clusterBytes };
  for (const [at, value] of Object.entries({ ...headerFields, 56: 1, 96: 4, 100: 104 }))
    file.writeUInt32BE(value, Number(at));
  file.writeBigUInt64BE(BigInt(virtualBytes), 24);
  const tableAt = (table: number): number => (FIRST_FREE_CLUSTER + tablesAfter + tables.indexOf(table)) * clusterBytes;
  const entryAt = (cluster: number): number =>
    tableAt(Math.floor(cluster / entries)) + (cluster % entries) * ENTRY_BYTES;
  for (const table of tables)
    file.writeBigUInt64BE(USED_ONCE | BigInt(tableAt(table)), 2 * clusterBytes + table * ENTRY_BYTES);
  for (const [index, [cluster, bytes]] of [...clusters].entries()) {
    const at = (FIRST_FREE_CLUSTER + index + (index < tablesAfter ? 0 : tables.length)) * clusterBytes;
    file.set(bytes, at);
    file.writeBigUInt64BE(USED_ONCE | BigInt(at), entryAt(cluster));
  }
  for (const cluster of zeroed) file[entryAt(cluster) + ENTRY_BYTES - 1] = 1;
  return file;
}
