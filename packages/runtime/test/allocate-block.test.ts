import { expect, test } from 'vitest';
import { allocateBlock, createBufferStock } from '../src/buffer-pool.ts';
import { createBufferBank } from '../src/buffer-bank.ts';
import { createVirtualClock } from '../src/virtual-clock.ts';

const MIB = 2 ** 20;

test('no buffer for files begins where its memory does: a page is copied there several times more slowly by some processors', async () => {
  const bank = createBufferBank({ clock: createVirtualClock() }, { maxBytes: 4 * MIB });
  const buffers = [
    allocateBlock(MIB),
    createBufferStock({ bufferBytes: MIB }).openPool().take(),
    createBufferStock({ bufferBytes: MIB, isShared: true }).openPool().take(),
    await bank.take(MIB),
  ];
  expect(buffers.map(({ length }) => length)).toEqual([MIB, MIB, MIB, MIB]);
  for (const { byteOffset } of buffers) expect(byteOffset % 4096).toBeGreaterThanOrEqual(64);
});
