import { describe, expect, test } from 'vitest';
import type { Segment } from '../../src/world/sim-packs.ts';
import { SimStream } from '../../src/world/sim-stream.ts';
import { createWorld } from '../../src/world/create-world.ts';
import type { Host, World } from '../../src/world/world.ts';
import { evenStorm } from '../support/even-storm.ts';

const RATE = 125e6;
const SEGMENT_MS = (1000 * 2 ** 24) / RATE;
const BLOCK_MS = (1000 * 2 ** 18) / RATE;
const HOP_MS = 1.1;

/** Creates nine hosts and a seeder (endpoint 9), with no downloads running. */
function idleWorld(): World {
  const hosts = evenStorm(9).hosts.map((host) => ({ ...host, upBytesPerSecond: RATE, downBytesPerSecond: RATE }));
  const world = createWorld(evenStorm(9, { hosts, packs: [{ chunks: 4096 }], origin: { bytesPerSecond: RATE } }));
  for (const { cache } of world.hosts) for (const pack of world.packs.all) cache.descriptors.add(pack);
  return world;
}

interface Seen {
  readonly chunksAtMs: number[];
  outcome?: string;
  endedMs?: number;
}

function read(world: World, to: number, from: number, segment = 0): Seen {
  const seen: Seen = { chunksAtMs: [] };
  void new SimStream({
    reader: world.hosts[to] as Host,
    source: world.hosts[from] as Host,
    segment: world.packs.all[0]?.segments[segment] as Segment,
    chunks: Array.from({ length: 256 }, (_, chunk) => chunk),
    onChunk: () => void seen.chunksAtMs.push(world.queue.nowMs),
    onEnd: (outcome) => Object.assign(seen, { outcome, endedMs: world.queue.nowMs }),
  });
  return seen;
}

function runUntil(world: World, ms: number): void {
  world.queue.at(ms, () => {});
  while (world.queue.runNext(ms));
}

describe('SimStream', () => {
  test('keeps each stream in a relay chain about one block and one hop behind its source', () => {
    const world = idleWorld();
    const chain = Array.from({ length: 9 }, (_, host) => read(world, host, host === 0 ? 9 : host - 1));
    runUntil(world, 1000);
    expect(chain.map(({ outcome }) => outcome)).toEqual(chain.map(() => 'complete'));
    for (const [at, { chunksAtMs }] of chain.slice(1).entries())
      expect(chunksAtMs.every((ms, chunk) => ms > (chain[at]?.chunksAtMs[chunk] ?? Infinity))).toBe(true);
    const lagMs = ((chain[8]?.endedMs ?? 0) - (chain[0]?.endedMs ?? 0)) / 8;
    expect(lagMs).toBeGreaterThan(0.9 * (BLOCK_MS + HOP_MS));
    expect(lagMs).toBeLessThan(1.5 * (BLOCK_MS + HOP_MS));
  });

  test('reuses a connection, so only the first stream incurs the handshake latency', () => {
    const world = idleWorld();
    const first = read(world, 0, 9, 0);
    runUntil(world, 1000);
    const second = read(world, 0, 9, 1);
    runUntil(world, 2000);
    const secondMs = (second.endedMs ?? 0) - 1000;
    expect(secondMs).toBeGreaterThan(SEGMENT_MS + HOP_MS);
    expect((first.endedMs ?? 0) - secondMs).toBeGreaterThan(4 * HOP_MS);
    expect(world.counts.connections).toBe(1);
  });

  test('fails a stream when its source dies, but keeps the chunks already received', () => {
    const world = idleWorld();
    const seen = read(world, 0, 9);
    runUntil(world, SEGMENT_MS / 2);
    world.hosts[9]?.die();
    runUntil(world, 1000);
    const cached = world.hosts[0]?.cache.segmentOf(world.packs.all[0]?.segments[0] as Segment);
    expect([seen.outcome, cached?.missing]).toEqual(['failed', 256 - seen.chunksAtMs.length]);
    expect(seen.chunksAtMs.length).toBeGreaterThan(100);
  });

  test('receives the chunks that the source has, and reports the rest as absent after a grace period', () => {
    const world = idleWorld();
    world.hosts[1]?.cache.add(world.packs.chunksOfRuns([{ pack: 0, firstChunk: 100, chunkCount: 50 }]), 0);
    const seen = read(world, 0, 1);
    runUntil(world, 5000);
    expect([seen.outcome, seen.chunksAtMs.length]).toEqual(['absent', 50]);
    expect(seen.endedMs).toBeGreaterThan(2000);
  });

  test.each([
    ['badChunks', 'corrupt', 0],
    ['falseHaves', 'absent', 0],
    ['silent', undefined, 0],
    ['slow', undefined, expect.toSatisfy((chunks: number) => chunks > 10 && chunks < 60)],
  ] as const)(
    'a stream from a malicious peer with behavior %s has the outcome %s after one second',
    (behavior, outcome, chunks) => {
      const world = idleWorld();
      const maliciousHost = world.hosts[1] as Host;
      maliciousHost.cache.add(world.packs.chunksOfImage(0), 0);
      maliciousHost.maliciousBehavior = behavior;
      const seen = read(world, 0, 1);
      runUntil(world, 1000);
      expect([seen.outcome, seen.chunksAtMs.length]).toEqual([outcome, chunks]);
    },
  );
});
