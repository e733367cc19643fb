/** Catalogs of all settings and metrics, combining the core declarations with those of each feature. */
import type { ConfigKey, SettingCatalog } from './config/config.ts';
import { coreSettings } from './config/settings.ts';
import type { Setting } from './config/value-kind.ts';
import { features } from './features/index.ts';
import { coreMetrics } from './metrics/core-metrics.ts';
import type { MetricTable } from './metrics/core-metrics.ts';

/** All settings, indexed by key. Validation, `--help` and docs/reference/settings.md are generated from this table. */
export const settingCatalog = new Map([
  ...Object.entries<Setting<unknown>>(coreSettings),
  ...features.flatMap(({ name, settings: own }) =>
    Object.entries(own ?? {}).map(([key, setting]) => [`${name}.${key}`, setting] as const),
  ),
]) as SettingCatalog;

export const configKeys: readonly ConfigKey[] = [...settingCatalog.keys()];

export function settingOf(key: ConfigKey): Setting<unknown> {
  return settingCatalog.get(key) as Setting<unknown>;
}

/** All metrics. Both the registry and docs/reference/metrics.md are generated from this table, so they stay in sync. */
export const metricCatalog: MetricTable = Object.assign({}, coreMetrics, ...features.map(({ metrics }) => metrics));

/** Generates the contents of docs/reference/metrics.md. */
export function metricDocs(): string {
  const rows = Object.entries(metricCatalog).map(
    ([name, { type, help, labels }]) =>
      `| \`${name}${labels.length > 0 ? `{${labels.join(', ')}}` : ''}\` | ${type} | ${help} |`,
  );
  return `# Metrics

\`quarry status --metrics\` prints these metrics, and [Prometheus can collect them](../monitoring.md#alerts-and-the-dashboard).
Byte counts are uncompressed unless the description says otherwise.

| Metric and labels | Type | Description |
|---|---|---|
${rows.join('\n')}
`;
}
