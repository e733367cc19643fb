import type { PackHolding } from '@quarry/tracker/decisions';
import type { FlowEntry } from '../engine/flow-network.ts';
import type { Segment, SegmentChunks, SimPack } from './sim-packs.ts';

/** The chunks of one segment that a host has cached. */
export class CachedSegment {
  /** For each chunk, the time from which the host can serve it, or Infinity if the chunk is missing. */
  readonly readyAtMs: Float32Array;
  missing: number;
  /** Corrupt chunks. A host can only have these if verification is disabled. */
  bad: Set<number> | undefined;
  /** Streams that are waiting for the next chunk to arrive. */
  readonly waiting: FlowEntry[] = [];

  constructor(chunks: number) {
    this.readyAtMs = new Float32Array(chunks).fill(Infinity);
    this.missing = chunks;
  }

  has(chunk: number): boolean {
    return this.readyAtMs[chunk] !== Infinity;
  }

  /** Marks a chunk as cached. Returns false if it was already cached. */
  add(chunk: number, atMs: number): boolean {
    if (this.has(chunk)) return false;
    this.readyAtMs[chunk] = atMs;
    this.missing -= 1;
    for (let entry = this.waiting.pop(); entry; entry = this.waiting.pop()) entry.idleUntilMs = atMs;
    return true;
  }
}

/** A host's simulated cache, which survives restarts. */
export class SimCache {
  /** The packs whose descriptors the host has. */
  readonly descriptors: Set<SimPack> = new Set();
  readonly #segments = new Map<Segment, CachedSegment>();

  segmentOf(segment: Segment): CachedSegment {
    let cached = this.#segments.get(segment);
    if (!cached) this.#segments.set(segment, (cached = new CachedSegment(segment.count)));
    return cached;
  }

  add(chunks: SegmentChunks, atMs: number): void {
    for (const [segment, set] of chunks) {
      const cached = this.segmentOf(segment);
      this.descriptors.add(segment.of);
      for (let chunk = 0; chunk < set.length; chunk += 1) if (set[chunk] === 1) cached.add(chunk, atMs);
    }
  }

  /** Counts the chunks in `set` that are not cached. */
  missingOf(segment: Segment, set: Uint8Array): number {
    const cached = this.segmentOf(segment);
    let missing = 0;
    if (cached.missing > 0)
      for (let chunk = 0; chunk < set.length; chunk += 1) if (set[chunk] === 1 && !cached.has(chunk)) missing += 1;
    return missing;
  }

  holding(pack: SimPack): PackHolding {
    const whole: number[] = [];
    const partial: number[] = [];
    for (const segment of pack.segments) {
      const missing = this.#segments.get(segment)?.missing ?? segment.count;
      if (missing < segment.count) (missing === 0 ? whole : partial).push(segment.segment);
    }
    return { pack: pack.id, whole, partial };
  }

  /** Simulates a crash by discarding the most recently written chunks. */
  tear(chunks: number): void {
    const present = [...this.#segments.values()].flatMap((cached) =>
      Array.from(cached.readyAtMs, (atMs, chunk) => ({ cached, chunk, atMs })).filter(({ atMs }) => atMs < Infinity),
    );
    for (const { cached, chunk } of present.sort((a, b) => b.atMs - a.atMs).slice(0, chunks)) {
      cached.readyAtMs[chunk] = Infinity;
      cached.missing += 1;
    }
  }
}
