import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createBufferAllocator, createVirtualClock, silentLogger } from '@quarry/runtime';
import * as fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { openSpool, type Spool } from '../src/spool.ts';
import { Tee } from '../src/tee.ts';

const OPTIONS = { maxAheadBytes: 10_000, stallMs: 5000, minBytesPerSecond: 100 };
const FILE_BYTES = 8000;
const MIB = 2 ** 20;
let clock: ReturnType<typeof createVirtualClock>;
let directory: string;
let spool: Awaited<ReturnType<typeof openSpool>>;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-tee-'));
  await useSpool(64 * MIB);
  clock = createVirtualClock();
});

afterEach(() => rm(directory, { recursive: true, force: true }));

async function useSpool(maxBytes: number, fileBytes = FILE_BYTES): Promise<void> {
  spool = await openSpool({ logger: silentLogger }, { directory, fileBytes, maxBytes, minFree: 0, reserveBytes: 0 });
}

/** Wraps the spool so that `step` runs before each write. */
function beforeWrites(step: (buffers: readonly Uint8Array[]) => Promise<unknown>): Spool {
  return {
    async create() {
      const file = await spool.create();
      return file && { ...file, append: (buffers) => step(buffers).then(() => file.append(buffers)) };
    },
  };
}

/** Advances the virtual clock until the promise settles. */
async function advanceUntilSettled<T>(promise: Promise<T>): Promise<T> {
  let isSettled = false;
  const settled = promise.finally(() => (isSettled = true));
  while (!isSettled) {
    await turn();
    await clock.advance(OPTIONS.stallMs);
  }
  return await settled;
}

async function* chunksOf(count: number, bytes = 1000): AsyncGenerator<Uint8Array> {
  for (let i = 0; i < count; i += 1) yield Buffer.alloc(bytes, i);
}

async function drain(bytes: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of bytes) chunks.push(chunk);
  return Buffer.concat(chunks);
}

function secondOf(tee: Tee, bufferBytes = 1000): AsyncIterable<Uint8Array> {
  return tee.readSecond(createBufferAllocator({ bufferBytes, isShared: true }).openPool());
}

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

describe('Tee', () => {
  test('delivers the entire stream to both readers', async () => {
    const tee = new Tee(chunksOf(50), { clock }, OPTIONS);
    const [one, two] = await Promise.all([drain(tee.first), drain(secondOf(tee))]);
    expect(one).toEqual(await drain(chunksOf(50)));
    expect(two).toEqual(one);
  });

  test('reports that the first reader is blocked after one second, without dropping the second reader', async () => {
    const tee = new Tee(chunksOf(100), { clock }, OPTIONS);
    const blockedAtMs: number[] = [];
    tee.onBlocked = () => void blockedAtMs.push(clock.now());
    const first = drain(tee.first);
    while (clock.pending === 0) await turn();
    await clock.advance(OPTIONS.stallMs - 1);
    expect(blockedAtMs).toEqual([1000]);
    expect((await drain(secondOf(tee))).equals(await first)).toBe(true);
  });

  test('does not report a block that lasts less than one second', async () => {
    const tee = new Tee(chunksOf(100), { clock }, OPTIONS);
    let isBlocked = false;
    tee.onBlocked = () => void (isBlocked = true);
    const first = drain(tee.first);
    while (clock.pending === 0) await turn();
    await clock.advance(999);
    await Promise.all([first, drain(secondOf(tee))]);
    await clock.advance(OPTIONS.stallMs);
    expect(isBlocked).toBe(false);
  });

  test('does not read the source until the first reader requests data', async () => {
    let requested = 0;
    const source = (async function* () {
      requested += 1;
      yield Buffer.alloc(1);
    })();
    const tee = new Tee(source, { clock }, OPTIONS);
    const second = drain(secondOf(tee));
    await turn();
    expect(requested).toBe(0);
    await drain(tee.first);
    expect((await second).length).toBe(1);
  });

  test('spools data to disk for a second reader that starts after the first has finished', async () => {
    const tee = new Tee(chunksOf(100), { clock, spool }, { ...OPTIONS, maxAheadBytes: 60_000 });
    expect((await drain(tee.first)).length).toBe(100_000);
    while (spool.usedBytes === 0) await turn();
    expect(await drain(secondOf(tee))).toEqual(await drain(chunksOf(100)));
    while (spool.usedBytes > 0) await turn();
  });

  test('spills to disk in medium-sized writes', async () => {
    await useSpool(64 * MIB, 64 * MIB);
    const writes = new Set<number>();
    const counting = beforeWrites(async ({ length }) => writes.add(length));
    const tee = new Tee(chunksOf(30, MIB / 8), { clock, spool: counting }, { ...OPTIONS, maxAheadBytes: 2 * MIB });
    await drain(tee.first);
    while (writes.size === 0) await turn();
    tee.close();
    expect(writes).toEqual(new Set([3]));
    while (spool.usedBytes > 0) await turn();
  });

  test("fills the second reader's blocks from both spool files and memory", async () => {
    const tee = new Tee(chunksOf(100), { clock, spool }, OPTIONS);
    const sent = await drain(tee.first);
    expect(spool.usedBytes).toBeGreaterThan(0);
    const blocks = await Array.fromAsync(secondOf(tee, 30_500));
    expect(blocks.map(({ length }) => length)).toEqual([30_500, 30_500, 30_500, 8500]);
    expect(blocks.every(({ buffer }) => buffer instanceof SharedArrayBuffer)).toBe(true);
    expect(Buffer.concat(blocks).equals(sent)).toBe(true);
  });

  test('releases spool files as the second reader consumes them, and creates no more once it has caught up', async () => {
    const tee = new Tee(chunksOf(400), { clock, spool }, OPTIONS);
    const first = tee.first[Symbol.asyncIterator]();
    for (let i = 0; i < 200; i += 1) await first.next();
    expect(spool.usedBytes).toBeGreaterThan(150_000);
    let readBytes = 0;
    for await (const { length } of secondOf(tee)) {
      readBytes += length;
      expect(spool.usedBytes).toBeLessThanOrEqual(Math.max(0, 200_000 - readBytes) + 2 * FILE_BYTES);
      if (readBytes >= 200_000) await first.next();
    }
    expect(readBytes).toBe(400_000);
  });

  test.for([0, 1, 5])(
    'applies backpressure without losing data when streams exceed a spool of %i files',
    async (files) => {
      await useSpool(files * FILE_BYTES);
      const pass = async (): Promise<Buffer> => {
        const tee = new Tee(chunksOf(250), { clock, spool }, OPTIONS);
        let aheadBytes = 0;
        const sending = (async () => {
          for await (const { length } of tee.first) aheadBytes += length;
        })();
        const blocks: Uint8Array[] = [];
        for await (const bytes of secondOf(tee)) {
          blocks.push(bytes);
          aheadBytes -= bytes.length;
          expect(aheadBytes).toBeLessThan(files * FILE_BYTES + 3 * OPTIONS.maxAheadBytes);
          await turn();
        }
        await sending;
        return Buffer.concat(blocks);
      };
      const all = await drain(chunksOf(250));
      for (const seen of await Promise.all([pass(), pass(), pass()])) expect(seen.equals(all)).toBe(true);
    },
  );

  test('waits for a slow second reader as long as it sustains the minimum rate', async () => {
    const tee = new Tee(chunksOf(100), { clock }, OPTIONS);
    const sending = drain(tee.first);
    for await (const _ of secondOf(tee)) {
      for (let i = 0; i < 5; i += 1) await turn();
      await clock.advance(OPTIONS.stallMs - 1);
    }
    expect((await sending).length).toBe(100_000);
  });

  test('drops a second reader that never stalls but stays below the minimum rate', async () => {
    const tee = new Tee(chunksOf(1000), { clock }, { ...OPTIONS, minBytesPerSecond: 10_000 });
    const sending = drain(tee.first);
    const readSlowly = async (): Promise<void> => {
      for await (const _ of secondOf(tee)) {
        for (let i = 0; i < 5; i += 1) await turn();
        await clock.advance(OPTIONS.stallMs / 2);
      }
    };
    await expect(readSlowly()).rejects.toMatchObject({ code: 'GATEWAY_TEE_DROPPED' });
    expect((await sending).equals(await drain(chunksOf(1000)))).toBe(true);
  });

  test('waits for slow spool writes without dropping the second reader', async () => {
    const slow = beforeWrites(() => clock.advance(OPTIONS.stallMs / 3));
    const tee = new Tee(chunksOf(100), { clock, spool: slow }, OPTIONS);
    const sent = await drain(tee.first);
    expect(sent.equals(await drain(secondOf(tee)))).toBe(true);
  });

  test.for(['the second reader', 'the disk'])(
    'drops the second reader and releases its spool files if %s stalls',
    async (part) => {
      await useSpool(2 * FILE_BYTES);
      const writing = Promise.withResolvers<void>();
      const watched = beforeWrites(async () => {
        writing.resolve();
        if (part === 'the disk') await new Promise(() => {});
      });
      const tee = new Tee(chunksOf(100), { clock, spool: watched }, OPTIONS);
      const stalled = new Promise((resolve) => (tee.onStall = resolve));
      const sending = drain(tee.first);
      await writing.promise;
      expect((await advanceUntilSettled(sending)).length).toBe(100_000);
      expect(await stalled).toMatchObject({ code: 'GATEWAY_TEE_DROPPED' });
      await expect(drain(secondOf(tee))).rejects.toBe(await stalled);
      while (spool.usedBytes > 0) await turn();
    },
  );

  test('drops the second reader immediately if a spool write fails', async () => {
    const failing = beforeWrites(() => Promise.reject(new Error('the disk is broken')));
    const tee = new Tee(chunksOf(100), { clock, spool: failing }, OPTIONS);
    expect((await drain(tee.first)).length).toBe(100_000);
    await expect(drain(secondOf(tee))).rejects.toThrow('the disk is broken');
  });

  test('keeps serving the first reader if the second reader fails', async () => {
    const tee = new Tee(chunksOf(100), { clock, spool }, { ...OPTIONS, maxAheadBytes: 60_000 });
    const failing = (async () => {
      for await (const _ of secondOf(tee)) throw new Error('the disk is full');
    })();
    const failed = expect(failing).rejects.toThrow('the disk is full');
    expect((await drain(tee.first)).length).toBe(100_000);
    await failed;
    while (spool.usedBytes > 0) await turn();
  });

  test('fails the second reader if the first reader stops mid-stream', async () => {
    const tee = new Tee(chunksOf(5), { clock }, OPTIONS);
    const second = drain(secondOf(tee));
    const refused = expect(second).rejects.toMatchObject({ code: 'GATEWAY_TEE_DROPPED' });
    let seen = 0;
    for await (const _ of tee.first) if (++seen === 3) break;
    await refused;
  });

  test('passes the drop reason to the second reader, unless the first reader has already finished', async () => {
    const early = new Tee(chunksOf(5), { clock }, OPTIONS);
    early.drop(new Error('Glance rejected the upload'));
    await expect(drain(secondOf(early))).rejects.toThrow('Glance rejected the upload');
    const late = new Tee(chunksOf(3), { clock }, OPTIONS);
    await drain(late.first);
    late.drop(new Error('Glance rejected the upload'));
    expect((await drain(secondOf(late))).length).toBe(3000);
  });

  test('removes the spool files on close if the second reader never started', async () => {
    const tee = new Tee(chunksOf(100, 200), { clock, spool }, OPTIONS);
    await drain(tee.first);
    tee.close();
    while (spool.usedBytes > 0) await turn();
  });

  test('delivers all data to the first reader, and all data or an error to the second, at any speed', async () => {
    const speed = fc.array(fc.nat(3), { minLength: 1, maxLength: 5 });
    const index = fc.option(fc.nat(40), { nil: undefined });
    await fc.assert(
      fc.property(
        fc.record({
          sizes: fc.array(fc.integer({ min: 1, max: 4000 }), { maxLength: 40 }),
          speeds: fc.tuple(speed, speed, speed),
          files: fc.nat(8),
          blockBytes: fc.integer({ min: 500, max: 40_000 }),
          sourceFailsAt: index,
          firstLeavesAt: index,
          secondFailsAt: index,
        }),
        async ({ sizes, speeds, files, blockBytes, sourceFailsAt, firstLeavesAt, secondFailsAt }) => {
          const [atSource, atFirst, atSecond] = speeds;
          await useSpool(files * FILE_BYTES);
          const pause = async (turns: readonly number[], i: number): Promise<void> => {
            for (let left = turns[i % turns.length] ?? 0; left > 0; left -= 1) await turn();
          };
          const whole = sizes.map((size, i) => Buffer.alloc(size, i));
          const source = (async function* () {
            for (const [i, chunk] of whole.entries()) {
              await pause(atSource, i);
              if (i === sourceFailsAt) throw new Error('source');
              yield chunk;
            }
          })();
          const tee = new Tee(source, { clock, spool }, OPTIONS);
          const read = async (
            bytes: AsyncIterable<Uint8Array>,
            turns: readonly number[],
            endsAt: number | undefined,
          ): Promise<{ readonly how: string; readonly seen: Buffer }> => {
            const seen: Buffer[] = [];
            const all = (how: string): { how: string; seen: Buffer } => ({ how, seen: Buffer.concat(seen) });
            try {
              for await (const chunk of bytes) {
                seen.push(Buffer.from(chunk));
                if (seen.length - 1 === endsAt) return all('left');
                await pause(turns, seen.length - 1);
              }
              return all('whole');
            } catch {
              return all('failed');
            }
          };
          const [first, second] = await Promise.all([
            read(tee.first, atFirst, firstLeavesAt),
            read(secondOf(tee, blockBytes), atSecond, secondFailsAt),
          ]);
          const expected = Buffer.concat(whole);
          for (const { how, seen } of [first, second]) {
            expect(expected.subarray(0, seen.length)).toEqual(seen);
            if (how === 'whole') expect(seen.length).toBe(expected.length);
          }
          const isWhole = (sourceFailsAt ?? Infinity) >= sizes.length && (firstLeavesAt ?? Infinity) >= sizes.length;
          expect(first.how === 'whole').toBe(isWhole);
          if (isWhole) expect(second.how).not.toBe('failed');
          if (second.how === 'whole') expect(first.how).toBe('whole');
          while (spool.usedBytes > 0) await turn();
        },
      ),
      { numRuns: 100 },
    );
  });
});
