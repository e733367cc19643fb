/** Replaces the module of this name in daemons that lie: they send wrong bytes, or answer that chunks are absent. */
import { absentRecord, readRecord as readHonestly } from 'replaced:packages/transfer/src/thread/read-record.ts';
import { isLying } from './is-lying.ts';

export * from 'replaced:packages/transfer/src/thread/read-record.ts';

export const readRecord: typeof readHonestly = (...given) => {
  if (isLying('falseHaves')) return absentRecord(1);
  const record = readHonestly(...given);
  // One wrong bit at the end of a record, which only a check of all bytes finds.
  const last = record.wireBytes - 1;
  if (isLying('badChunks') && record.plainBytes > 0) record.buffer[last] = (record.buffer[last] ?? 0) ^ 1;
  return record;
};
