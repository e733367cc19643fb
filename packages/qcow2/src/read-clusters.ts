import { promisify } from 'node:util';
import { inflateRaw } from 'node:zlib';
import { CLUSTER_BYTES, ENTRIES_PER_TABLE, ENTRY_BYTES, readEntry, unsupported } from './format.ts';
import type { Qcow2File } from './guest-runs.ts';
import { parseHeader } from './header.ts';

/** Reads the cluster at a guest offset, which must be a multiple of 64 KiB. Must not be called concurrently. */
export type ReadCluster = (guestOffset: number) => Promise<Uint8Array>;

/**
 * The L2 entry of a compressed 64 KiB cluster consists of this flag, the number of additional sectors, and the file
 * offset.
 */
const IS_COMPRESSED = 1n << 62n;
const OFFSET_BITS = 54;
const SECTOR_COUNT_BITS = 8;
const SECTOR_BYTES = 512;
/** Reading ahead pays off because consecutive clusters are usually stored next to each other. */
const READ_AHEAD_BYTES = 2 ** 19;

/**
 * Returns a function that reads allocated clusters, including zlib-compressed ones. Each call does a bounded amount of
 * work, but the tables are not validated, so the caller must verify the result against a digest.
 * @throws Qcow2Error QCOW2_UNSUPPORTED; errors from `file.read`. The returned function also throws zlib errors.
 */
export async function openClusters(file: Qcow2File): Promise<ReadCluster> {
  const readView = async (offset: number, length: number): Promise<DataView> => {
    const bytes = await file.read(offset, length);
    return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  };
  const { clusterBytes, l1Offset } = parseHeader(await readView(0, SECTOR_BYTES));
  if (clusterBytes !== CLUSTER_BYTES) throw unsupported('its cluster size is not 64 KiB');

  let table: { readonly index: number; readonly entries: DataView } | undefined;
  const readTable = async (index: number): Promise<DataView> => {
    if (table?.index === index) return table.entries;
    const offset = readEntry(await readView(l1Offset + index * ENTRY_BYTES, ENTRY_BYTES), 0);
    table = { index, entries: await readView(offset, CLUSTER_BYTES) };
    return table.entries;
  };
  let ahead: { readonly offset: number; readonly bytes: Uint8Array } = { offset: 0, bytes: new Uint8Array() };
  const readData = async (offset: number, length: number): Promise<Uint8Array> => {
    if (offset < ahead.offset || offset + length > ahead.offset + ahead.bytes.length)
      ahead = { offset, bytes: await file.read(offset, READ_AHEAD_BYTES) };
    return ahead.bytes.subarray(offset - ahead.offset, offset - ahead.offset + length);
  };

  return async (guestOffset) => {
    const cluster = guestOffset / CLUSTER_BYTES;
    const entries = await readTable(Math.floor(cluster / ENTRIES_PER_TABLE));
    const entry = cluster % ENTRIES_PER_TABLE;
    const value = entries.getBigUint64(entry * ENTRY_BYTES);
    if ((value & IS_COMPRESSED) === 0n) return await readData(readEntry(entries, entry), CLUSTER_BYTES);
    const offset = Number(BigInt.asUintN(OFFSET_BITS, value));
    const sectors = 1 + Number(BigInt.asUintN(SECTOR_COUNT_BITS, value >> BigInt(OFFSET_BITS)));
    const compressed = await readData(offset, sectors * SECTOR_BYTES - (offset % SECTOR_BYTES));
    return await promisify(inflateRaw)(compressed, { chunkSize: CLUSTER_BYTES, maxOutputLength: CLUSTER_BYTES });
  };
}
