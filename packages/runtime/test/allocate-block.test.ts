import { expect, test } from 'vitest';
import { allocateBlock, createBufferAllocator } from '../src/buffer-pool.ts';

const MIB = 2 ** 20;

test('offsets file buffers by at least 64 bytes to avoid slow page copies on some CPUs', () => {
  const buffers = [
    allocateBlock(MIB),
    createBufferAllocator({ bufferBytes: MIB }).openPool().take(),
    createBufferAllocator({ bufferBytes: MIB, isShared: true }).openPool().take(),
  ];
  expect(buffers.map(({ length }) => length)).toEqual([MIB, MIB, MIB]);
  for (const { byteOffset } of buffers) expect(byteOffset % 4096).toBeGreaterThanOrEqual(64);
});
