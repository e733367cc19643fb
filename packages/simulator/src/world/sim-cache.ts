import type { PackHolding } from '@quarry/tracker/decisions';
import type { FlowEntry } from '../engine/flow-network.ts';
import type { Segment, SegmentChunks, SimPack } from './sim-packs.ts';

/** The chunks of one segment that a host has cached. */
export class Copy {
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
  readonly #copies = new Map<Segment, Copy>();

  copyOf(segment: Segment): Copy {
    let copy = this.#copies.get(segment);
    if (!copy) this.#copies.set(segment, (copy = new Copy(segment.count)));
    return copy;
  }

  add(chunks: SegmentChunks, atMs: number): void {
    for (const [segment, set] of chunks) {
      const copy = this.copyOf(segment);
      this.descriptors.add(segment.of);
      for (let chunk = 0; chunk < set.length; chunk += 1) if (set[chunk] === 1) copy.add(chunk, atMs);
    }
  }

  /** Counts the chunks in `set` that are not cached. */
  missingOf(segment: Segment, set: Uint8Array): number {
    const copy = this.copyOf(segment);
    let missing = 0;
    if (copy.missing > 0)
      for (let chunk = 0; chunk < set.length; chunk += 1) if (set[chunk] === 1 && !copy.has(chunk)) missing += 1;
    return missing;
  }

  holding(pack: SimPack): PackHolding {
    const whole: number[] = [];
    const partial: number[] = [];
    for (const segment of pack.segments) {
      const missing = this.#copies.get(segment)?.missing ?? segment.count;
      if (missing < segment.count) (missing === 0 ? whole : partial).push(segment.segment);
    }
    return { pack: pack.id, whole, partial };
  }

  /** Simulates a crash by discarding the most recently written chunks. */
  tear(chunks: number): void {
    const present = [...this.#copies.values()].flatMap((copy) =>
      Array.from(copy.readyAtMs, (atMs, chunk) => ({ copy, chunk, atMs })).filter(({ atMs }) => atMs < Infinity),
    );
    for (const { copy, chunk } of present.sort((a, b) => b.atMs - a.atMs).slice(0, chunks)) {
      copy.readyAtMs[chunk] = Infinity;
      copy.missing += 1;
    }
  }
}
