import { zstdCompressSync } from 'node:zlib';
import { samplePack } from '@quarry/content/sample-pack';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { isWorthCompressing, urgentBlockBytes } from '../src/compression-choice.ts';
import { countOf, createCounters, LINK_BYTES, LINK_MS } from '../src/counters.ts';
import { addSample, linkSpeedOf, MAX_LINK_BYTES_PER_SECOND, NO_PACE } from '../src/pace.ts';
import { BLOCK_BYTES, HEAD_BYTES } from '../src/blocks.ts';
import { createCompressor, createLink } from '../src/thread/compressor.ts';
import { decodeFrame, encodeFrame } from '../src/thread/frames.ts';
import { createLinkMeter } from '../src/thread/link-meter.ts';

const MBIT = 1e6 / 8;
const blockOf = (isCompressible: boolean): Uint8Array =>
  samplePack({ seed: 1, chunkCount: 1, chunkBytes: () => BLOCK_BYTES, isCompressible }).bytes;
const text = blockOf(true);
const noise = blockOf(false);

/** Creates a compressor on a simulated machine that takes `msPerBlock` for each compression attempt. */
function startSender({ isSeeder = false, linkBytesPerSecond = Infinity } = {}) {
  const machine = { msPerBlock: 0.65, nowMs: 0 };
  const compressor = createCompressor(
    { now: () => (machine.nowMs += machine.msPerBlock) },
    { isSeeder, linkBytesPerSecond },
  );
  const buffer = Buffer.alloc(HEAD_BYTES + BLOCK_BYTES);
  const outgoing = { buffer, wireBytes: buffer.length, plainBytes: BLOCK_BYTES, chunkCount: 1, isFrame: false };
  const connect = (bytesPerSecond: number) => {
    const link = createLink();
    compressor.noteSpeed(link, bytesPerSecond);
    return (block = text, sendingResponses = 1): boolean => {
      buffer.set(block, HEAD_BYTES);
      return compressor.compress(link, outgoing, sendingResponses).isFrame;
    };
  };
  return { machine, compressor, connect };
}

describe('the decision to compress', () => {
  test('compresses a response if and only if it then arrives sooner, even when responses share the link', async () => {
    const cases = fc.record({
      mbits: fc.integer({ min: 1, max: 100_000 }),
      compressMbPerSecond: fc.integer({ min: 20, max: 2000 }),
      savedPercent: fc.integer({ min: -1, max: 99 }),
      sendingResponses: fc.integer({ min: 1, max: 50 }),
    });
    await fc.assert(
      fc.property(cases, ({ mbits, compressMbPerSecond, savedPercent, sendingResponses }) => {
        // Each response is 1 MB. One link and one thread serve all of them, and each receiver decompresses its own.
        const plainMs = (sendingResponses * 8000) / mbits;
        const compressMs = 1000 / compressMbPerSecond;
        const framedMs = plainMs * (1 - savedPercent / 100) + sendingResponses * compressMs + compressMs / 3;
        fc.pre(Math.abs(framedMs - plainMs) > 1e-6);
        const conditions = { waitMsPerByte: plainMs / 1e6, compressMsPerByte: compressMs / 1e6, sendingResponses };
        return isWorthCompressing(conditions, savedPercent / 100) === framedMs < plainMs;
      }),
    );
  });

  test.each([
    [1, true],
    [100, true],
    [1000, true],
    [2500, false],
    [100_000, false],
  ])('compresses only on slow links (%i Mbit/s: %s)', (mbits, isFrame) => {
    for (const isSeeder of [false, true]) expect(startSender({ isSeeder }).connect(mbits * MBIT)()).toBe(isFrame);
  });

  test('does not mistake a fast link shared by many responses for a slow link', () => {
    expect(startSender().connect((10_000 * MBIT) / 20)(text, 20)).toBe(false);
  });

  test("compresses if the host's own link is slow, regardless of what clients report", () => {
    const send = startSender({ linkBytesPerSecond: 300 * MBIT }).connect(100_000 * MBIT);
    expect([send(text, 1), send(text, 20)]).toEqual([true, true]);
  });

  test('compresses by default on a seeder but not on a node, until any client reports a speed', () => {
    const seeder = startSender({ isSeeder: true });
    const node = startSender();
    expect([seeder.connect(0)(), node.connect(0)()]).toEqual([true, false]);
    seeder.connect(10_000 * MBIT);
    node.connect(100 * MBIT);
    expect([seeder.connect(0)(), node.connect(0)()]).toEqual([false, true]);
  });

  test('compresses on a fast link while a rate limit applies', () => {
    const { compressor, connect } = startSender();
    const send = connect(10_000 * MBIT);
    compressor.noteLimits({ ms: 20, bytes: BLOCK_BYTES });
    expect(send()).toBe(true);
    for (let i = 0; i < 32; i += 1) compressor.noteLimits({ ms: 0, bytes: BLOCK_BYTES });
    expect(send()).toBe(false);
  });

  test('tries to compress under 10% of incompressible data, and detects compressible data within 16 blocks', () => {
    const { machine, connect } = startSender();
    const send = connect(100 * MBIT);
    let attempts = 0;
    for (let i = 0; i < 400; i += 1) {
      const beforeMs = machine.nowMs;
      expect(send(noise)).toBe(false);
      if (machine.nowMs > beforeMs) attempts += 1;
    }
    expect(attempts).toBeLessThan(40);
    expect(Array.from({ length: 20 }, () => send()).slice(15)).not.toContain(false);
  });

  test('ignores one slow compression attempt, but stops compressing for as long as the thread stays slow', () => {
    const { machine, connect } = startSender();
    const send = connect(300 * MBIT);
    machine.msPerBlock = 100;
    expect([send(), send()]).toEqual([true, true]);
    expect(Array.from({ length: 30 }, () => send())).toContain(false);
    machine.msPerBlock = 0.65;
    expect(Array.from({ length: 200 }, () => send()).at(-1)).toBe(true);
  });

  test('limits an urgent block to its full size on a fast link, and to under two chunks on a slow one', () => {
    expect(urgentBlockBytes({ waitMsPerByte: 1000 / (100 * MBIT) })).toBe(BLOCK_BYTES);
    expect(urgentBlockBytes({ waitMsPerByte: 1000 / (10 * MBIT) })).toBeLessThan(2 * 65_536);
  });
});

describe('link speed measurement', () => {
  test('measures link speed within blocks, regardless of the gaps between them', async () => {
    const gaps = fc.array(fc.nat(5000), { minLength: 1 });
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 10_000 }), gaps, (mbits, gapsMs) => {
        const counters = createCounters();
        let idleMs = 0;
        const noteRead = createLinkMeter(counters, () => idleMs);
        for (const gapMs of gapsMs) {
          idleMs += gapMs;
          for (let read = 0; read < 6; read += 1) {
            idleMs += (16_384 * 1000) / (mbits * MBIT);
            noteRead(16_384, read > 0);
          }
        }
        const pace = { ms: countOf(counters, LINK_MS), bytes: countOf(counters, LINK_BYTES) };
        expect(linkSpeedOf(pace) / (mbits * MBIT)).toBeCloseTo(1, 3);
      }),
    );
  });

  test('reports an unknown link speed after only a few bytes, and tracks speed changes', () => {
    expect(linkSpeedOf(addSample(NO_PACE, { ms: 5, bytes: 10_000 }))).toBe(0);
    const fast = addSample(NO_PACE, { ms: 0, bytes: 1e9 });
    expect(linkSpeedOf(fast)).toBe(MAX_LINK_BYTES_PER_SECOND);
    expect(linkSpeedOf(addSample(fast, { ms: 1000, bytes: 40e6 })) / 40e6).toBeCloseTo(1, 2);
  });
});

describe('zstd frames', () => {
  test.each([text, noise, text.subarray(0, 1)].map((plain) => ({ plain })))(
    'decodes a frame to the original bytes: %#',
    ({ plain }) => {
      expect(Buffer.compare(decodeFrame(encodeFrame(plain)) ?? Buffer.of(), plain)).toBe(0);
    },
  );

  test.each<[string, () => Uint8Array]>([
    ['is one byte larger than a block', () => zstdCompressSync(Buffer.alloc(BLOCK_BYTES + 1))],
    ['is followed by another frame', () => Buffer.concat([encodeFrame(text), encodeFrame(text)])],
    ['is truncated', () => encodeFrame(text).subarray(0, -5)],
    ['requires a 128 MiB window', () => Buffer.from('28b52ffd008809000041', 'hex')],
  ])('rejects a frame that %s', (_, frame) => {
    expect(decodeFrame(frame())).toBeUndefined();
  });
});
