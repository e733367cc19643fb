import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { createTokenBucket } from '../src/rate-limit.ts';

const bucketOf = (tokensPerSecond: number, burst: number): ReturnType<typeof createTokenBucket> =>
  createTokenBucket({ tokensPerSecond, burst, nowMs: 0 });

describe('token bucket', () => {
  test('grants the burst immediately and further tokens at the configured rate', () => {
    const bucket = bucketOf(1000, 500);
    expect(bucket.take(0, 500)).toBe(0);
    expect(bucket.take(0, 100)).toBe(100);
    expect(bucket.take(0, 100)).toBe(200);
    expect(bucket.take(200, 50)).toBe(50);
  });

  test('never accumulates more tokens than the burst size', () => {
    const bucket = bucketOf(1000, 500);
    expect(bucket.take(60_000, 500)).toBe(0);
    expect(bucket.take(60_000, 1)).toBe(1);
  });

  test('grants a request larger than the burst size after a delay', () => {
    expect(bucketOf(1000, 10).take(0, 5010)).toBe(5000);
  });

  test('never grants more tokens than the burst and rate allow, for any sequence of requests', async () => {
    const takes = fc.array(fc.tuple(fc.nat(500), fc.nat(2000)), { minLength: 1, maxLength: 50 });
    await fc.assert(
      fc.property(takes, fc.integer({ min: 1, max: 5000 }), fc.nat(3000), (steps, rate, burst) => {
        const bucket = bucketOf(rate, burst);
        let nowMs = 0;
        let taken = 0;
        let lastMs = 0;
        for (const [pauseMs, tokens] of steps) {
          nowMs += pauseMs;
          taken += tokens;
          const actsAtMs = nowMs + bucket.take(nowMs, tokens);
          expect(actsAtMs).toBeGreaterThanOrEqual(lastMs - 1e-6); // later callers queue behind the overdraft
          expect(taken).toBeLessThanOrEqual(burst + (rate * actsAtMs) / 1000 + 1e-6);
          lastMs = actsAtMs;
        }
      }),
    );
  });

  test('consumes no tokens when tryTake() fails', () => {
    const bucket = bucketOf(1000, 100);
    expect(bucket.tryTake(0, 101)).toBe(false);
    expect(bucket.tryTake(0, 100)).toBe(true);
    expect(bucket.tryTake(0, 1)).toBe(false);
    expect(bucket.tryTake(1, 1)).toBe(true);
  });

  test('never delays a caller at an infinite rate', () => {
    const bucket = bucketOf(Infinity, 10);
    expect(bucket.take(0, 1e12)).toBe(0);
    expect(bucket.take(1, 1e12)).toBe(0);
  });

  test('adds no tokens when the clock is stopped or goes backward', () => {
    const bucket = bucketOf(1000, 0);
    expect(bucket.take(100, 50)).toBe(50);
    expect(bucket.take(40, 50)).toBe(100);
    expect(bucket.take(100, 50)).toBe(150);
  });

  test.for([0, -1, Number.NaN])('rejects %d as a rate and, unless it is zero, as a token count', (wrong) => {
    expect(() => bucketOf(wrong, 1)).toThrow(TypeError);
    if (wrong !== 0) {
      expect(() => bucketOf(1, wrong)).toThrow(TypeError);
      expect(() => bucketOf(1, 1).take(0, wrong)).toThrow(TypeError);
      expect(() => bucketOf(1, 1).tryTake(0, wrong)).toThrow(TypeError);
    }
  });
});
