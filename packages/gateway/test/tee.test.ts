import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { openSpool, type SpoolFile } from '../src/spool.ts';
import { Tee } from '../src/tee.ts';

const OPTIONS = { maxAheadBytes: 10_000 };
const MIB = 2 ** 20;
let directory: string;
let spool: Awaited<ReturnType<typeof openSpool>>;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-tee-'));
  spool = await openSpool({ logger: silentLogger }, { directory, maxBytes: 64 * MIB, reserveBytes: 0 });
});

afterEach(() => rm(directory, { recursive: true, force: true }));

const withFile = { openFile: () => spool.create() };

async function* chunksOf(count: number, bytes = 1000): AsyncGenerator<Uint8Array> {
  for (let i = 0; i < count; i += 1) yield Buffer.alloc(bytes, i);
}

async function drain(bytes: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of bytes) chunks.push(chunk);
  return Buffer.concat(chunks);
}

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

describe('a tee', () => {
  test('gives both readers everything', async () => {
    const { first, second } = new Tee(chunksOf(50), {}, OPTIONS);
    const [one, two] = await Promise.all([drain(first), drain(second)]);
    expect(one).toEqual(await drain(chunksOf(50)));
    expect(two).toEqual(one);
  });

  test('reads nothing before the first reader asks', async () => {
    let requested = 0;
    const source = (async function* () {
      requested += 1;
      yield Buffer.alloc(1);
    })();
    const tee = new Tee(source, {}, OPTIONS);
    const second = drain(tee.second);
    await turn();
    expect(requested).toBe(0);
    await drain(tee.first);
    expect((await second).length).toBe(1);
  });

  test('keeps in a file what a second reader takes only when the first has everything', async () => {
    const tee = new Tee(chunksOf(100), withFile, { maxAheadBytes: 60_000 });
    expect((await drain(tee.first)).length).toBe(100_000);
    while (spool.usedBytes === 0) await turn();
    expect(await drain(tee.second)).toEqual(await drain(chunksOf(100)));
    while (spool.usedBytes > 0) await turn();
  });

  test('saves a source that never waits in writes of medium size, without falling behind', async () => {
    const writes: number[] = [];
    const openFile = async (): Promise<SpoolFile> => ({
      async append(buffers) {
        writes.push(buffers.length);
        await turn();
      },
      end() {},
      fail() {},
      async *read() {},
      async release() {},
    });
    const tee = new Tee(chunksOf(75, MIB / 8), { openFile }, { maxAheadBytes: MIB });
    await drain(tee.first);
    await expect(drain(tee.second)).resolves.toBeDefined();
    expect(new Set(writes.slice(0, -1))).toEqual(new Set([3]));
  });

  test('reads its file into buffers that the second reader has released, and into no others', async () => {
    const tee = new Tee(chunksOf(3, MIB), withFile, { maxAheadBytes: MIB });
    await drain(tee.first);
    const blocks: Uint8Array[] = [];
    for await (const bytes of tee.second) {
      if (blocks.push(bytes) > 1) tee.done(bytes);
    }
    expect(new Set(blocks.map(({ buffer }) => buffer)).size).toBe(2);
    expect(blocks[0]?.includes(1)).toBe(false);
  });

  test('on a busy host gives the second reader nothing before the first has ended', async () => {
    const load = { isBusy: async () => true };
    const tee = new Tee(chunksOf(3), { ...withFile, load }, OPTIONS);
    let seen = 0;
    const second = (async () => {
      for await (const _ of tee.second) seen += 1;
    })();
    await tee.first[Symbol.asyncIterator]().next();
    for (let i = 0; i < 10; i += 1) await turn();
    expect(seen).toBe(0);
    await drain(tee.first);
    await second;
    expect(seen).toBe(3);
  });

  test.for([
    [1, true],
    [50, true],
    [2000, true],
    [60_000, false],
  ] as const)('with writes of %d ms, a busy host stores all of a fast upload: %s', async ([writeMs, isStored]) => {
    const clock = createVirtualClock();
    const saved: Uint8Array[] = [];
    const ended = Promise.withResolvers<void>();
    const openFile = async (): Promise<SpoolFile> => ({
      append: (buffers) => clock.sleep(writeMs).then(() => void saved.push(...buffers)),
      end: ended.resolve,
      fail() {},
      async *read() {
        yield* await ended.promise.then(() => saved);
      },
      async release() {},
    });
    const tee = new Tee(chunksOf(100), { openFile, clock }, { ...OPTIONS, diskWaitMs: 5000 });
    let isDone = false;
    const reading = (async () => [await drain(tee.first), await drain(tee.second).catch(() => undefined)])();
    void reading.finally(() => (isDone = true));
    while (!isDone) {
      for (let i = 0; i < 120; i += 1) await turn();
      await clock.advance(Math.min(writeMs, 1000));
    }
    const all = await drain(chunksOf(100));
    expect(await reading).toEqual([all, isStored ? all : undefined]);
    expect(clock.now()).toBeLessThan(isStored ? 50 * writeMs : 10_000);
  });

  test('without a file leaves a second reader behind that does not read', async () => {
    const tee = new Tee(chunksOf(100), {}, OPTIONS);
    expect((await drain(tee.first)).length).toBe(100_000);
    await expect(drain(tee.second)).rejects.toMatchObject({ code: 'GATEWAY_TEE_DROPPED' });
  });

  test('leaves the second reader behind if there is no room for the file', async () => {
    const full = await openSpool({ logger: silentLogger }, { directory, maxBytes: 0, reserveBytes: 0 });
    const tee = new Tee(chunksOf(100), { openFile: () => full.create() }, OPTIONS);
    expect((await drain(tee.first)).length).toBe(100_000);
    await expect(drain(tee.second)).rejects.toThrow();
  });

  test('goes on alone where the second reader fails', async () => {
    const tee = new Tee(chunksOf(100), withFile, { maxAheadBytes: 60_000 });
    const failing = (async () => {
      for await (const _ of tee.second) throw new Error('the disk is full');
    })();
    const failed = expect(failing).rejects.toThrow('the disk is full');
    expect((await drain(tee.first)).length).toBe(100_000);
    await failed;
    while (spool.usedBytes > 0) await turn();
  });

  test('does not end well for the second where the first leaves in the middle', async () => {
    const tee = new Tee(chunksOf(5), {}, OPTIONS);
    const second = drain(tee.second);
    const refused = expect(second).rejects.toMatchObject({ code: 'GATEWAY_TEE_DROPPED' });
    let seen = 0;
    for await (const _ of tee.first) if (++seen === 3) break;
    await refused;
  });

  test('tells the second reader why it was dropped, but not when the first has everything', async () => {
    const early = new Tee(chunksOf(5), {}, OPTIONS);
    early.drop(new Error('Glance said no'));
    await expect(drain(early.second)).rejects.toThrow('Glance said no');
    const late = new Tee(chunksOf(3), {}, OPTIONS);
    await drain(late.first);
    late.drop(new Error('Glance said no'));
    expect((await drain(late.second)).length).toBe(3000);
  });

  test('removes the file of a second reader that never began', async () => {
    const tee = new Tee(chunksOf(100, 200), withFile, OPTIONS);
    await drain(tee.first);
    tee.close();
    while (spool.usedBytes > 0) await turn();
  });

  test('whatever the speeds and failures: the first gets all, the second all or an error', async () => {
    const speed = fc.array(fc.nat(3), { minLength: 1, maxLength: 5 });
    const index = fc.option(fc.nat(40), { nil: undefined });
    await fc.assert(
      fc.asyncProperty(
        fc.record({
          sizes: fc.array(fc.integer({ min: 1, max: 4000 }), { maxLength: 40 }),
          speeds: fc.tuple(speed, speed, speed),
          sourceFailsAt: index,
          firstLeavesAt: index,
          secondFailsAt: index,
        }),
        async ({ sizes, speeds: [atSource, atFirst, atSecond], sourceFailsAt, firstLeavesAt, secondFailsAt }) => {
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
          const tee = new Tee(source, withFile, OPTIONS);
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
            read(tee.second, atSecond, secondFailsAt),
          ]);
          const expected = Buffer.concat(whole);
          for (const { how, seen } of [first, second]) {
            expect(expected.subarray(0, seen.length)).toEqual(seen);
            if (how === 'whole') expect(seen.length).toBe(expected.length);
          }
          const isWhole = (sourceFailsAt ?? Infinity) >= sizes.length && (firstLeavesAt ?? Infinity) >= sizes.length;
          expect(first.how === 'whole').toBe(isWhole);
          if (second.how === 'whole') expect(first.how).toBe('whole');
          while (spool.usedBytes > 0) await turn();
        },
      ),
      { numRuns: 100 },
    );
  });
});
