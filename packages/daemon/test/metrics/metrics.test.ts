import { describe, expect, test } from 'vitest';
import { metricCatalog } from '../../src/catalogs.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';

describe('metrics', () => {
  test('metric names follow the Prometheus convention that counters, and only counters, end in _total', () => {
    for (const [name, spec] of Object.entries(metricCatalog)) {
      expect(name).toMatch(/^(quarry|process)_[a-z_]+$/);
      expect(name.endsWith('_total'), name).toBe(spec.type === 'counter');
    }
  });

  test('exports the values of counters, gauges and histograms', async () => {
    const metrics = createMetrics();
    metrics.count('quarry_fetched_bytes_total', 5, { source: 'peer' });
    metrics.count('quarry_fetched_bytes_total', 7, { source: 'peer' });
    metrics.set('quarry_sent_bytes_total', 100, { encoding: 'zstd' });
    metrics.set('quarry_sent_bytes_total', 120, { encoding: 'zstd' });
    metrics.set('quarry_members', 3);
    metrics.observe('quarry_fetch_seconds', 1.5, { via: 'file', result: 'ok' });
    const text = await metrics.text();
    expect(text).toContain('quarry_fetched_bytes_total{source="peer"} 12');
    expect(text).toContain('quarry_sent_bytes_total{encoding="zstd"} 120');
    expect(text).toContain('quarry_members 3');
    expect(text).toContain('quarry_fetch_seconds_count{via="file",result="ok"} 1');
  });
});
