import { createBufferAllocator, createVirtualClock } from '@quarry/runtime';
import { describe, expect, it } from 'vitest';
import { freeBuffer, Tee } from '../src/tee.ts';

describe('freeBuffer', () => {
  it('empties the buffer and releases its memory', () => {
    const bytes = new Uint8Array(64);
    freeBuffer(bytes);
    expect([bytes.length, bytes.buffer.byteLength]).toEqual([0, 0]);
  });

  it('does not free a view into a larger buffer, or a buffer that is shared between threads', () => {
    const part = new Uint8Array(64).subarray(0, 32);
    const shared = new Uint8Array(new SharedArrayBuffer(64));
    for (const bytes of [part, shared]) freeBuffer(bytes);
    expect([part.length, shared.length]).toEqual([32, 64]);
  });
});

describe('Tee buffer release', () => {
  const clock = createVirtualClock();
  const source = async function* (count: number): AsyncGenerator<Uint8Array, void, undefined> {
    for (let i = 0; i < count; i += 1) yield Uint8Array.of(i);
  };
  const secondOf = (tee: Tee, bufferBytes: number) => tee.readSecond(createBufferAllocator({ bufferBytes }).openPool());
  const start = (count: number) => {
    const freed: number[] = [];
    const options = { maxAheadBytes: 1 << 20, stallMs: 1000, minBytesPerSecond: 1 };
    const onDone = ([number = -1]: Uint8Array): void => void freed.push(number);
    return { freed, tee: new Tee(source(count), { clock }, { ...options, onDone }) };
  };

  it('releases a buffer once both readers have finished with it, in either order', async () => {
    const { tee, freed } = start(3);
    const ofFirst = await Array.fromAsync(tee.first);
    const second = secondOf(tee, 1);
    tee.done(ofFirst[0] as Uint8Array);
    expect(freed).toEqual([]);
    await second.next();
    await second.next();
    expect(freed).toEqual([0]);
    tee.done(ofFirst[1] as Uint8Array);
    expect(freed).toEqual([0, 1]);
    tee.done(Uint8Array.of(9)); // a buffer that did not come from this tee
    expect(freed).toEqual([0, 1]);
  });

  it("does not count freed buffers toward the second reader's backlog", async () => {
    const blocks = async function* (): AsyncGenerator<Uint8Array> {
      for (let i = 0; i < 20; i += 1) yield new Uint8Array(10_000);
    };
    const tee = new Tee(
      blocks(),
      { clock },
      { stallMs: 1000, minBytesPerSecond: 1, maxAheadBytes: 50_000, onDone: freeBuffer },
    );
    const second = secondOf(tee, 10_000);
    for await (const bytes of tee.first) {
      tee.done(bytes);
      await second.next();
    }
    expect(await second.next()).toMatchObject({ done: true });
  });

  it('does not retain buffers for a second reader that was dropped', async () => {
    const { tee, freed } = start(4);
    const ofFirst: Uint8Array[] = [];
    for (let i = 0; i < 3; i += 1) ofFirst.push((await tee.first[Symbol.asyncIterator]().next()).value as Uint8Array);
    await secondOf(tee, 1).next();
    tee.drop(new Error('too slow'));
    for await (const bytes of tee.first) ofFirst.push(bytes);
    for (const bytes of ofFirst) tee.done(bytes);
    expect(freed).toEqual([0, 1, 2, 3]);
  });
});
