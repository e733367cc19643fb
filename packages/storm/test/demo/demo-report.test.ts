import { expect, test } from 'vitest';
import { demoText, type SnapshotSummary } from '../../src/demo/demo-report.ts';

function textFor(changes: Partial<SnapshotSummary>): string {
  const usual = { name: 'vm', sizeBytes: 9000, dataBytes: 1000, isCompressed: false, disk: 8900, peers: 100, store: 0 };
  const snapshot = { ...usual, ...changes };
  const result = { seconds: 1, storeBytes: 0, wrongBytes: 0, hosts: [{ ...snapshot, doneBytes: 1, totalBytes: 1 }] };
  return demoText({
    isGenerated: false,
    snapshots: [snapshot],
    imageBytes: snapshot.sizeBytes,
    linkBytesPerSecond: 25e6,
    withoutQuarry: result,
    withQuarry: result,
    wrongBytes: 0,
  });
}

test('uses singular nouns for one snapshot, and adds no explanation to a usual result', () => {
  expect(textFor({})).toContain('1 host unshelved 1 instance (');
  expect(textFor({})).not.toMatch(/almost no data|Compressed|seeder/);
});

test('explains why a snapshot was transferred in full, even if most of its file consists of zeros', () => {
  expect(textFor({ disk: 8000, peers: 1000 })).toContain('shares almost no data with vm');
  const compressed = textFor({ disk: 8000, peers: 1000, isCompressed: true });
  expect(compressed).toContain('transferred in full here (vm)');
  expect(compressed).not.toContain('almost no data');
});
