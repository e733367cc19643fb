/** Entry point of the load test report. `buildReport` embeds the report's data in the same HTML file. */
import { render } from 'preact';
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { LoadTestOutcome, LoadTestReport } from '../report.ts';
import { formatBytes, formatCount, formatElapsed } from './format.ts';
import { slowestFirst } from './host-progress.ts';
import { HostsChart } from './hosts-chart.tsx';
import { Attention, SavedTile, Tile, VerdictCard } from './dashboard.tsx';
import { OriginChart } from './origin-chart.tsx';
import { ceilingOf, loadTestVerdict } from './verdict.ts';

function Report({ report }: { report: LoadTestReport }): VNode {
  const { title, about, simulated, quarry, baseline, store, frames } = report;
  const [chosen, setChosen] = useState(frames.length - 1);
  const atEnd = slowestFirst(frames.at(-1)?.hosts ?? []);
  const compared = (text: (outcome: LoadTestOutcome) => string, ratio = ''): { value: string; notes: string[] } => ({
    value: text(quarry),
    notes: baseline ? [`Without Quarry: ${text(baseline)}`, ratio] : ['Not run without Quarry'],
  });
  const without = baseline ? loadTestVerdict({ ...store, sentBytes: baseline.sentBytes }, []) : undefined;
  // Times and sizes are comparable only if both runs did the same work.
  const other = baseline && baseline.finished === quarry.finished && quarry.finished > 0 ? baseline : undefined;
  const time = other && ratioText(other.durationMs / quarry.durationMs, 'as fast', 'as long');
  const bytes = other && ratioText(other.storeBytes / quarry.storeBytes, 'less', 'as much');
  const sentBy = (source: 'seeder' | 'peer'): string =>
    formatBytes(atEnd.reduce((sum, { bytesBySource }) => sum + bytesBySource[source], 0));
  return (
    <>
      <header>
        <h1>Quarry</h1>
        <h2>{title}</h2>
        <p class="quiet">{about}</p>
      </header>
      <main>
        <div class="dashboard">
          {simulated ? (
            <VerdictCard
              verdict={{
                kind: simulated.isStoreBottleneck ? 'full' : 'free',
                headline: 'Bottleneck with Quarry',
                reason: simulated.bottleneck,
              }}
              slowest={undefined}
              note={`Bottleneck without Quarry: ${simulated.baselineBottleneck}.`}
            />
          ) : (
            <VerdictCard
              verdict={loadTestVerdict(store, atEnd)}
              slowest={atEnd[0]}
              note={without && `Without Quarry: ${without.headline} (${without.reason}).`}
            />
          )}
          <Tile title="Time with Quarry" {...compared(({ durationMs }) => formatElapsed(durationMs), time)} />
          <Tile title="Read from the store" {...compared(({ storeBytes }) => formatBytes(storeBytes), bytes)} />
          {simulated ? (
            <>
              <Tile title="Sent by seeders" value={sentBy('seeder')} notes={['With Quarry only']} />
              <Tile title="Sent between hosts" value={sentBy('peer')} notes={['With Quarry only']} />
            </>
          ) : (
            <>
              <SavedTile title="Store traffic" savings={report.saved} />
              <Tile title="Correct disks" {...compared(correctDisksText, 'verified byte by byte')} />
            </>
          )}
          <OriginChart
            store={store}
            ceiling={ceilingOf(store, 0)}
            baselineSamples={baseline?.sentBytes}
            timeText={axisTimeText}
          />
          <Attention problems={report.problems} isComplete />
          <HostsChart hosts={slowestFirst(frames[chosen]?.hosts ?? [])}>
            {frames.length > 1 && (
              <label class="slider">
                Replay
                <input
                  type="range"
                  max={frames.length - 1}
                  value={chosen}
                  onInput={(event) => setChosen(event.currentTarget.valueAsNumber)}
                />
                <output>{chosen === frames.length - 1 ? 'end' : formatElapsed(frames[chosen]?.atMs ?? 0)}</output>
              </label>
            )}
          </HostsChart>
          <details class="card">
            <summary>Full results</summary>
            <pre tabIndex={0}>{report.text}</pre>
          </details>
        </div>
      </main>
    </>
  );
}

function axisTimeText(ms: number): string {
  const seconds = Math.round(ms / 1000);
  return seconds >= 600 ? `${Math.round(seconds / 60)}\u00a0min` : `${seconds}\u00a0s`;
}

function correctDisksText({ finished, unshelves, wrongBytes }: LoadTestOutcome): string {
  return wrongBytes > 0
    ? `${formatBytes(wrongBytes)} incorrect`
    : `${formatCount(finished)} of ${formatCount(unshelves)}`;
}

/** `ratio` is the result without Quarry divided by the result with Quarry. */
function ratioText(ratio: number, better: string, worse: string): string {
  const factor = Math.max(ratio, 1 / ratio);
  if (!Number.isFinite(factor)) return '';
  return factor < 1.05 ? 'about the same' : `Quarry: ${factor.toFixed(1)}x ${ratio > 1 ? better : worse}`;
}

const page = document.getElementById('page');
if (page) {
  const report = JSON.parse(document.getElementById('report')?.textContent ?? '') as LoadTestReport;
  document.title = `${report.title} · Quarry`;
  page.replaceChildren();
  render(<Report report={report} />, page);
}
