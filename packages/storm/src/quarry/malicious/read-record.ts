/**
 * Replaces the module of the same name in a malicious daemon, which sends corrupt data or reports that chunks are
 * absent.
 */
import { absentRecord, readRecord as readHonestly } from 'replaced:packages/transfer/src/thread/read-record.ts';
import { isMisbehaving } from './is-misbehaving.ts';

export * from 'replaced:packages/transfer/src/thread/read-record.ts';

export const readRecord: typeof readHonestly = (...given) => {
  if (isMisbehaving('falseHaves')) return absentRecord(1);
  const record = readHonestly(...given);
  // Flip one bit at the very end of the record, so that only a check of every byte detects it.
  const last = record.wireBytes - 1;
  if (isMisbehaving('badChunks') && record.plainBytes > 0) record.buffer[last] = (record.buffer[last] ?? 0) ^ 1;
  return record;
};
