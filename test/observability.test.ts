// Checks that the dashboard, the alerts and their tests use only metrics that exist, because an alert on a renamed
// metric would never fire.
import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { metricCatalog } from '../packages/daemon/src/catalogs.ts';
import type { MetricSpec } from '../packages/daemon/src/metrics/core-metrics.ts';
import { EXPECTED_CAUSES } from '../packages/nova/src/doctor/recent-unshelves.ts';
import { readQuery } from './promql/read-query.ts';

const root = new URL('../', import.meta.url);
const read = (path: string): string => readFileSync(new URL(path, root), 'utf8');

interface Panel {
  readonly id: number;
  readonly type: string;
  readonly title: string;
  readonly gridPos: { readonly x: number; readonly y: number; readonly w: number; readonly h: number };
  readonly targets?: readonly { readonly expr: string; readonly legendFormat: string }[];
}
interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly labels: { readonly severity: string };
  readonly annotations: Readonly<Record<string, string>>;
}

const dashboard = JSON.parse(read('deploy/grafana/quarry.json')) as { readonly panels: readonly Panel[] };
const alerts = parse(read('deploy/prometheus/alerts.yml')) as {
  readonly groups: readonly { readonly rules: readonly Rule[] }[];
};
const rules = alerts.groups.flatMap((group) => group.rules);
const queries = [
  ...dashboard.panels.flatMap(({ title, targets = [] }) => targets.map(({ expr }) => ({ where: title, query: expr }))),
  ...rules.map(({ alert, expr }) => ({ where: alert, query: expr })),
];

/** Prometheus itself adds these labels and generates the two metrics below. */
const scrapeLabels = ['job', 'instance'];
const ofPrometheus: Readonly<Record<string, MetricSpec>> = {
  up: { type: 'gauge', help: '', labels: [] },
  ALERTS: { type: 'gauge', help: 'firing', labels: ['alertname', 'alertstate', 'severity'] },
};

function specOf(metric: string): MetricSpec & { readonly isBucket?: boolean } {
  const known: Readonly<Record<string, MetricSpec>> = { ...metricCatalog, ...ofPrometheus };
  if (known[metric]) return known[metric];
  const [, name = '', part] = /^(.*)_(bucket|sum|count)$/.exec(metric) ?? [];
  const histogram = known[name];
  if (histogram?.type !== 'histogram') throw new Error(`the metric ${metric} is not in the catalog`);
  return { ...histogram, type: 'counter', labels: part === 'bucket' ? [...histogram.labels, 'le'] : histogram.labels };
}

describe('dashboard and alerts', () => {
  test.each(queries)('$where queries only metrics and labels that exist: $query', ({ query }) => {
    const { selectors, groupedBy } = readQuery(query);
    expect(selectors.length).toBeGreaterThan(0);
    for (const { metric, matchers, rangeOf } of selectors) {
      const { type, help, labels } = specOf(metric);
      for (const { label, isRegex, value } of matchers) {
        expect([...labels, ...scrapeLabels], metric).toContain(label);
        if (scrapeLabels.includes(label) || label === 'alertname' || /[.*$]/.test(value)) continue;
        // A metric's help text lists the possible values of its labels.
        for (const word of isRegex ? value.split('|') : [value])
          expect(help, `${metric}: ${label}`).toMatch(new RegExp(`\\b${word}\\b`));
      }
      const grows = ['rate', 'irate', 'increase', 'resets'];
      // Counters must be queried through a rate function, and gauges must not. Other range functions are valid on
      // gauges, such as changes in process_start_time_seconds or a maximum.
      if (type === 'counter') expect(grows, `${metric} is a counter: query its rate`).toContain(rangeOf);
      else expect(grows, `${metric} is a gauge: it has no rate`).not.toContain(rangeOf);
    }
    const known = new Set([...scrapeLabels, ...selectors.flatMap(({ metric }) => specOf(metric).labels)]);
    for (const label of groupedBy) expect([...known]).toContain(label);
  });

  test('the alert and the panel for slow unshelves ignore the same causes as "quarry status"', () => {
    const ignored = queries.flatMap(({ query }) => /slow_unshelves_total\{.*cause!~"(.+?)"/.exec(query)?.[1] ?? []);
    expect(ignored).toEqual([EXPECTED_CAUSES.join('|'), EXPECTED_CAUSES.join('|')]);
  });

  test('dashboard legends use only labels that the query returns', () => {
    for (const { title, targets = [] } of dashboard.panels) {
      for (const { expr, legendFormat } of targets) {
        const { selectors, groupedBy } = readQuery(expr);
        const left =
          groupedBy.length > 0 ? groupedBy : [...scrapeLabels, ...selectors.flatMap((s) => specOf(s.metric).labels)];
        for (const [, label = ''] of legendFormat.matchAll(/\{\{(\w+)\}\}/g)) expect(left, title).toContain(label);
      }
    }
  });

  test('the dashboard has the expected rows, and no panels overlap', () => {
    const rows = dashboard.panels.filter(({ type }) => type === 'row').map(({ title }) => title);
    expect(rows).toEqual(['Glance store load', 'Downloads', "Nova's gateway", 'Nodes', 'Shelved instances', 'Health']);
    expect(new Set(dashboard.panels.map(({ id }) => id)).size).toBe(dashboard.panels.length);
    for (const [index, { gridPos: a, title }] of dashboard.panels.entries()) {
      expect(a.x + a.w, title).toBeLessThanOrEqual(24);
      for (const { gridPos: b, title: other } of dashboard.panels.slice(index + 1)) {
        const isApart = a.x + a.w <= b.x || b.x + b.w <= a.x || a.y + a.h <= b.y || b.y + b.h <= a.y;
        expect(isApart, `${title} and ${other}`).toBe(true);
      }
    }
  });
});

describe('alerts', () => {
  test('every alert has a severity, a description, a runbook and a test', () => {
    const tested = read('deploy/prometheus/alerts.test.yml');
    for (const { alert, labels, annotations } of rules) {
      expect(alert).toMatch(/^Quarry[A-Z]\w+$/);
      expect(['page', 'ticket'], alert).toContain(labels.severity);
      expect(Object.keys(annotations), alert).toEqual(['summary', 'description', 'runbook_url', 'runbook']);
      expect(annotations.runbook?.length, alert).toBeGreaterThan(40);
      expect(tested, alert).toContain(`alertname="${alert}"`);
    }
  });

  test('alert annotations refer only to alerts and metrics that exist', () => {
    const names = rules.map(({ alert }) => alert);
    for (const { alert, annotations } of rules) {
      for (const text of Object.values(annotations)) {
        for (const [other] of text.matchAll(/\bQuarry[A-Z]\w+/g)) expect(names, alert).toContain(other);
        for (const [, metric = ''] of text.matchAll(/\b((?:quarry|process)_[a-z_]+)/g))
          expect(() => specOf(metric), alert).not.toThrow();
      }
    }
  });
});
