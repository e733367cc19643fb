import dns from 'node:dns';
import type { HistoryEntry } from '@quarry/download/history';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createTraceExport } from '../../src/metrics/trace-export.ts';

test('performs only one DNS lookup for a trace collector whose name server hangs, and counts the spans as lost', async () => {
  const answer = Promise.withResolvers<never>();
  const lookups = [
    vi.spyOn(dns, 'lookup').mockImplementation(() => {}),
    vi.spyOn(dns.promises, 'lookup').mockReturnValue(answer.promise),
  ];
  onTestFinished(() => {
    for (const lookup of lookups) lookup.mockRestore();
    answer.reject(new Error('no response'));
  });
  let lost = 0;
  const endpoint = 'http://collector.invalid/v1/traces';
  const traces = createTraceExport({ endpoint, ratio: 1, resource: {}, onLost: (spans) => (lost += spans) });
  const entry = { image: 'a', via: 'file', beganAtMs: 0, durationMs: 1, error: null, bytesBySource: {}, parts: [] };
  const spans = 1500; // three batches
  for (let i = 0; i < spans; i += 1) traces.add(entry as unknown as HistoryEntry, undefined);
  await expect(traces.close()).rejects.toThrow();
  expect(lookups.flatMap(({ mock }) => mock.calls.map(([name]) => name))).toEqual(['collector.invalid']);
  await expect.poll(() => lost).toBe(spans);
});
