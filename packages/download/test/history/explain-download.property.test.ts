import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { causes } from '../../src/history/attribute-time.ts';
import type { HistoryEntry } from '../../src/history/history-entry.ts';
import { explainDownload } from '../../src/history/explain-download.ts';

const ms = fc.oneof(fc.nat(600), fc.nat(100_000));
const bytes = fc.oneof(fc.constant(0), fc.nat(1e6), fc.nat(2e9));
const cause = fc.constantFrom(...causes);
const slowUnshelve = fc.constantFrom('turned-off', 'writer').map((cause) => ({ cause, reason: 'why', fix: 'Fix.' }));
const entries: fc.Arbitrary<HistoryEntry> = fc.record({
  fetch: fc.constant('id'),
  image: fc.constant('image'),
  via: fc.constantFrom('gateway', 'file', 'unshelve', 'prefetch', 'seed', 'shelve'),
  result: fc.constantFrom('ok', 'failed', 'cancelled'),
  error: fc.constant(null),
  beganAtMs: ms,
  durationMs: ms,
  bytesBySource: fc.record({ local: bytes, peer: bytes, seeder: bytes, origin: bytes }),
  swarmProblem: fc.constantFrom(undefined, 'IMAGE_STALLED', 'isolated', 'unknown-image'),
  waits: fc.dictionary(cause, ms),
  parts: fc.array(fc.record({ fromMs: ms, toMs: ms, cause, bytes }), { maxLength: 3 }),
  peers: fc.array(fc.record({ peer: fc.constant('peer'), bytes, ms, isCorrupt: fc.boolean() }), { maxLength: 2 }),
  streams: fc.nat(2),
  overlappingDownloads: fc.nat(2),
  isCloned: fc.constantFrom(undefined, true, false),
  slowUnshelve: fc.option(slowUnshelve, { nil: undefined, freq: 2 }),
});

// The JSON includes the summary that the lists show, and is what a seeder relays for another host.
test('an explanation never says both "no bottleneck" and "slow"', async () => {
  await fc.assert(
    fc.property(entries, (entry) => {
      const text = JSON.stringify(explainDownload(entry, { node: 'node', zone: '' }));
      expect(/no bottleneck/.test(text) && /slow/i.test(text), text).toBe(false);
    }),
    { numRuns: 3000 },
  );
});
