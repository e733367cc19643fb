/**
 * Replaces the module of the same name in a malicious daemon, which sends corrupt data or reports that chunks are
 * absent.
 */
import { absentBlock, readBlock as readHonestly } from 'replaced:packages/transfer/src/thread/read-block.ts';
import { isMisbehaving } from './is-misbehaving.ts';

export * from 'replaced:packages/transfer/src/thread/read-block.ts';

export const readBlock: typeof readHonestly = (...given) => {
  if (isMisbehaving('falseHaves')) return absentBlock(1);
  const block = readHonestly(...given);
  if (!block || block instanceof Promise) return block;
  // Flip one bit at the very end of the block, so that only a check of every byte detects it.
  const last = block.wireBytes - 1;
  if (isMisbehaving('badChunks') && block.plainBytes > 0) block.buffer[last] = (block.buffer[last] ?? 0) ^ 1;
  return block;
};
