import type { VNode } from 'preact';
import { summaryPaths } from '@quarry/summaries';
import type { HealthSummary, HostProgress, Overview, OriginTraffic } from '@quarry/summaries';
import type { Problem } from '../report.ts';
import { counted, formatRate, formatTime } from './format.ts';
import { isRunning, slowestFirst, spanOf } from './host-progress.ts';
import { findingText, problemText } from './finding-text.ts';
import { HostsChart } from './hosts-chart.tsx';
import { QueryContent, useQuery } from './page.tsx';
import { Attention, SavedTile, Tile, VerdictCard } from './dashboard.tsx';
import { OriginChart } from './origin-chart.tsx';
import { ShelvedLine } from './shelved-section.tsx';
import { ceilingOf, currentVerdict, ratesNow, utilizationText } from './verdict.ts';

const EVERY_MS = 2000;
const CHECKS_EVERY_MS = 5000;
/** Minimum time span of the store throughput chart. */
const MIN_CHART_MS = 30_000;

/**
 * The Overview page shows whether the Glance store is the bottleneck, Quarry's savings, any problems, and the progress
 * of each host.
 */
export function OverviewSection(): VNode {
  const query = useQuery<Overview>(summaryPaths.overview, EVERY_MS);
  return (
    <QueryContent query={query} what="the overview">
      {(overview) => <Dashboard overview={overview} />}
    </QueryContent>
  );
}

function Dashboard({ overview }: { overview: Overview }): VNode {
  const isWholeCluster = overview.onlyThisHost === undefined;
  const hosts = slowestFirst(overview.hosts);
  const store = recent(overview.store, hosts);
  const { sent, delivered } = ratesNow(store, hosts);
  const ceiling = ceilingOf(store, sent);
  const startMs = overview.atMs - store.sentBytes.length * store.everyMs;
  const use = ceiling ? [utilizationText(sent, ceiling), `${ceiling.name}: ${formatRate(ceiling.bytesPerSecond)}`] : [];
  const need = ceiling && delivered > 0 ? [utilizationText(delivered, ceiling, 'the')] : [];
  const traffic = isWholeCluster ? 'Store and seeder throughput' : 'Store reads by this host';
  return (
    <div class="dashboard">
      <VerdictCard
        verdict={currentVerdict(store, hosts, isWholeCluster)}
        slowest={isWholeCluster ? hosts[0] : undefined}
        note={overview.onlyThisHost}
      >
        {overview.shelved && overview.shelved.snapshots > 0 && <ShelvedLine {...overview.shelved} />}
      </VerdictCard>
      <Tile title={traffic} value={formatRate(sent)} notes={ceiling ? use : ['no limit, link speed unknown']} />
      <Tile
        title="Needed without Quarry"
        value={formatRate(delivered)}
        notes={[...need, 'requested images, excluding prefetches']}
      />
      <SavedTile title="Today" savings={overview.savings?.today} />
      <SavedTile title="This week" savings={overview.savings?.week} />
      <OriginChart subject={traffic} store={store} ceiling={ceiling} timeText={(ms) => formatTime(startMs + ms)} />
      <Checks />
      <HostsChart hosts={hosts} />
    </div>
  );
}

/** During a storm, trims the samples to the storm's duration plus a short lead-in. */
function recent(store: OriginTraffic, hosts: readonly HostProgress[]): OriginTraffic {
  if (!hosts.some(isRunning)) return store;
  const count = Math.ceil(Math.max(MIN_CHART_MS, ...hosts.map((host) => 1.1 * spanOf(host))) / store.everyMs);
  return { ...store, sentBytes: store.sentBytes.slice(-count), deliveredBytes: store.deliveredBytes.slice(-count) };
}

/** Shows the same problems as `quarry status`, which on a seeder include those of all hosts. */
function Checks(): VNode {
  const health = useQuery<HealthSummary>(summaryPaths.health, CHECKS_EVERY_MS);
  const findings = health.value?.findings ?? [];
  const passed = findings.filter(({ level }) => level === 'ok');
  const problems = findings.flatMap(({ level, ...finding }): Problem[] =>
    level === 'ok' ? [] : [{ level, text: problemText(finding) }],
  );
  return (
    <Attention problems={problems} isComplete={health.value !== undefined}>
      <QueryContent query={health} what="the checks">
        {() => (
          <details>
            <summary class="ok">{counted(passed.length, 'check')} passed on this host</summary>
            <ul>
              {passed.map((finding) => (
                <li key={`${finding.check} ${finding.message}`}>
                  <code>{finding.check}</code> {findingText(finding)}
                </li>
              ))}
            </ul>
          </details>
        )}
      </QueryContent>
    </Attention>
  );
}
