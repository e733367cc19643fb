// Tests the state machine on a simple link model: rates are constant within a tick, and streams share the origin's link
// equally.
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { initialState, nextState, stateDefaults, type Observations } from '../src/states.ts';

const { tickMs, stallMs, spreadMs, slotMs, trialMs, slowFactor, assumedBytesPerSecond } = stateDefaults;
const MB = 1e6;
const between = (min: number, max: number): fc.Arbitrary<number> =>
  fc.double({ min: Math.log(min), max: Math.log(max), noNaN: true }).map(Math.exp);
const anyTime = fc.nat(10 * slotMs);

interface SingleDownload {
  readonly bytes: number;
  readonly originRate: number;
  /**
   * The peers' throughput in bytes per second. `isDirect` lets them behave differently while the host reads from the
   * origin.
   */
  readonly peerRate: (nowMs: number, isDirect: boolean) => number;
  readonly seen?: Partial<Observations>;
  readonly wallMs?: number;
}

/** Simulates a single host. Swarm data that arrives during a direct read is treated as wasted. */
function simulateDownload({ bytes, originRate, peerRate, seen, wallMs = 0 }: SingleDownload): {
  ms: number;
  originBytes: number;
} {
  let [state, ms, doneBytes, fromOrigin] = [initialState, 0, 0, 0];
  for (; doneBytes < bytes; ms += tickMs) {
    const isDirect = state.name === 'direct';
    const swarmBytes = (peerRate(ms, isDirect) * tickMs) / 1000;
    const originBytes = isDirect ? (originRate * tickMs) / 1000 : 0;
    doneBytes += Math.max(swarmBytes, originBytes);
    fromOrigin += originBytes;
    const counts = { waitedMs: tickMs, swarmBytes, originBytes, remainingBytes: bytes - doneBytes };
    state = nextState(state, { hasSpread: false, source: 'swarm', ...counts, ...seen }, wallMs + ms);
  }
  return { ms, originBytes: fromOrigin };
}

describe('single download', () => {
  const anyDownload = fc.record({ seconds: between(0.1, 300), originRate: between(0.1 * MB, assumedBytesPerSecond) });
  const anyPeerRate = fc.oneof(fc.constant(0), between(1, 1000 * MB));
  const runs = { numRuns: propertyRuns(60) };

  test("takes at most the stall timeout plus a small multiple of the origin's time, at any peer speed", async () => {
    const property = fc.property(anyDownload, anyPeerRate, ({ seconds, originRate }, rate) => {
      const { ms } = simulateDownload({ bytes: seconds * originRate, originRate, peerRate: () => rate });
      expect(ms).toBeLessThanOrEqual(stallMs + trialMs + slowFactor * seconds * 1000);
    });
    await fc.assert(property, runs);
  });

  test('stays within its time bound even if the peers change speed or are fast only during origin trials', async () => {
    const anyRates = fc.array(anyPeerRate, { minLength: 1, maxLength: 6 });
    const property = fc.property(anyDownload, anyRates, fc.boolean(), ({ seconds, originRate }, rates, isCheating) => {
      const peerRate: SingleDownload['peerRate'] = (nowMs, isDirect) =>
        isCheating ? Number(isDirect) * originRate : (rates[Math.floor(nowMs / 7000) % rates.length] ?? 0);
      const { ms } = simulateDownload({ bytes: seconds * originRate, originRate, peerRate });
      expect(ms).toBeLessThanOrEqual(stallMs + trialMs + slowFactor * seconds * 1000);
    });
    await fc.assert(property, runs);
  });

  test('does not wait indefinitely on forged reports that other hosts are receiving the image', async () => {
    const seen = { hasSpread: true };
    const property = fc.property(anyDownload, anyTime, ({ seconds, originRate }, wallMs) => {
      const { ms } = simulateDownload({ bytes: seconds * originRate, originRate, peerRate: () => 0, seen, wallMs });
      expect(ms).toBeLessThanOrEqual(spreadMs + 3 * (slotMs + trialMs) + (slowFactor + 1.5) * seconds * 1000);
    });
    await fc.assert(property, runs);
  });

  test('does not read from the origin if the swarm matches the origin rate limit or origin reads are paused', () => {
    const slow = { bytes: 100 * MB, originRate: 100 * MB, peerRate: () => MB };
    expect(simulateDownload(slow).originBytes).toBeGreaterThan(0);
    for (const limitBytesPerSecond of [MB, 0])
      expect(simulateDownload({ ...slow, seen: { limitBytesPerSecond } }).originBytes).toBe(0);
  });

  test('returns from the origin to the swarm once the swarm has recovered', () => {
    const peerRate = (nowMs: number): number => (nowMs < 15_000 ? 0 : 10 * MB);
    const { originBytes } = simulateDownload({ bytes: 1000 * MB, originRate: 10 * MB, peerRate });
    expect(originBytes / (10 * MB)).toBeLessThan(5 + (2 * trialMs) / 1000);
  });
});

/**
 * Simulates hosts that download the same image over one shared origin link, with the seeder's stream reaching all of
 * them. Returns the read amplification on that link.
 */
function storm(hosts: number, bytes: number, linkRate: number, wallMs: number, startsMs: number, pauseMs = 0): number {
  const all = Array.from({ length: hosts }, (_, i) => ({ state: initialState, startMs: (i * startsMs) / hosts }));
  let [linkBytes, seededBytes] = [0, 0];
  for (let ms = 0; seededBytes < bytes; ms += tickMs) {
    const share = (linkRate * tickMs) / 1000 / (1 + all.filter(({ state }) => state.name === 'direct').length);
    const swarmBytes = ms < pauseMs ? 0 : 0.7 * share; // a real swarm does not reach the theoretical rate
    seededBytes += swarmBytes;
    linkBytes += swarmBytes;
    for (const host of all.filter(({ startMs }) => startMs <= ms)) {
      const originBytes = host.state.name === 'direct' ? share : 0;
      linkBytes += originBytes;
      const seen = { waitedMs: tickMs, swarmBytes, originBytes, hasSpread: ms % 1000 === 0, remainingBytes: bytes };
      host.state = nextState(host.state, { ...seen, source: 'swarm' }, wallMs + ms);
    }
  }
  return linkBytes / seededBytes;
}

describe('storm without malicious hosts', () => {
  test('a storm of 20 hosts on a 20 Mbit/s link never falls back to the origin', async () => {
    await fc.assert(
      fc.property(anyTime, (wallMs) => storm(20, 32 * 2 ** 20, 2.5 * MB, wallMs, 0) < 1.0001),
      { numRuns: 10 },
    );
  });

  test('hosts in a storm wait for a seeder that is paused for ten minutes', async () => {
    const property = fc.property(fc.integer({ min: 20, max: 100 }), anyTime, (hosts, wallMs) => {
      expect(storm(hosts, 10_000 * MB, 125 * MB, wallMs, 10_000, 600_000)).toBeLessThanOrEqual(1.08);
    });
    await fc.assert(property, { numRuns: 3 });
  });

  test("a storm of any size and speed sends at most 1.08x the image size over the origin's link", async () => {
    const anyStorm = fc.tuple(fc.integer({ min: 2, max: 300 }), between(5, 300), between(MB, 125 * MB), fc.nat(10_000));
    const property = fc.property(anyStorm, anyTime, ([hosts, seconds, rate, startsMs], wallMs) => {
      expect(storm(hosts, seconds * rate, rate, wallMs, startsMs)).toBeLessThanOrEqual(1.08);
    });
    await fc.assert(property, { numRuns: propertyRuns(8) });
  });
});
