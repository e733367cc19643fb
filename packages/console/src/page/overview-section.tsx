import type { VNode } from 'preact';
import { viewPaths } from '../index.ts';
import type { ClusterView, EgressView, FindingLevel, HealthView, TransferView } from '../index.ts';
import { formatCount, formatRate, withShortPeers } from './format.ts';
import { sentence, Shown, usePage, useView } from './page.tsx';

const EVERY_MS = 5000;

const LEVELS: Readonly<Record<FindingLevel, string>> = { error: '✕ Error', warning: '! Warning', ok: '✓ Passed' };

/** The most important information: the reads from Glance, missing hosts, and problems. */
export function OverviewSection(): VNode {
  const { session } = usePage();
  const egress = useView<EgressView>(viewPaths.egress, EVERY_MS);
  const cluster = useView<ClusterView>(viewPaths.cluster, EVERY_MS);
  const transfers = useView<readonly TransferView[]>(viewPaths.transfers, EVERY_MS);
  const health = useView<HealthView>(viewPaths.health, EVERY_MS);
  const members = cluster.value?.members ?? [];
  const odd = members.filter(({ state }) => state !== 'ok').length;
  const read = members.reduce((sum, { figures }) => sum + (figures?.originBytesPerSecond ?? 0), 0);
  const received = transfers.value?.reduce((sum, { bytesPerSecond }) => sum + bytesPerSecond, 0) ?? 0;
  const limit = session?.limits.originBytesPerSecond ?? null;
  const open = health.value?.findings.filter(({ level }) => level !== 'ok').length;
  return (
    <>
      {session?.isPaused && (
        <p class="notice warning">
          This host is paused and does not read from Glance. A paused seeder also sends no data to other hosts.
        </p>
      )}
      <ul class="tiles">
        <Tile
          title="Reads from Glance"
          href="#/limits"
          value={cluster.value && formatRate(read)}
          note={limit === null ? 'no limit' : `limit of all hosts together: ${formatRate(limit)}`}
        />
        <Tile
          title="Hosts"
          href="#/hosts"
          value={cluster.value && formatCount(members.length)}
          note={odd === 0 ? 'no problems' : `${formatCount(odd)} with problems`}
        />
        <Tile
          title="Downloads"
          href="#/downloads"
          value={transfers.value && formatCount(transfers.value.length)}
          note={formatRate(received)}
        />
        <Tile
          title="Problems of this host"
          href="#/overview"
          value={open === undefined ? undefined : formatCount(open)}
          note="from quarry doctor"
        />
      </ul>
      <section class="card" aria-labelledby="egress-title">
        <h3 id="egress-title">Read from Glance by this host in the last 15 minutes</h3>
        <Shown view={egress} what="the reads from Glance">
          {({ bytes, everyMs }) => <Curve rates={bytes.map((each) => (each * 1000) / everyMs)} />}
        </Shown>
      </section>
      <section class="card" aria-labelledby="health-title">
        <h3 id="health-title">Health of this host</h3>
        <Shown view={health} what="health">
          {({ findings }) => (
            <ul>
              {(['error', 'warning', 'ok'] as const).flatMap((level) =>
                findings
                  .filter((finding) => finding.level === level)
                  .map(({ check, says, advice }) => (
                    <li key={`${check} ${says}`} class="finding">
                      <b class={level}>{LEVELS[level]}</b> <code>{check}</code> {sentence(withShortPeers(says))}{' '}
                      {advice}
                    </li>
                  )),
              )}
            </ul>
          )}
        </Shown>
      </section>
    </>
  );
}

function Tile(props: { title: string; href: string; value: string | undefined; note: string }): VNode {
  return (
    <li>
      <a class="card" href={props.href}>
        {props.title}
        <b class="tile-value">{props.value ?? '–'}</b>
        <span class="quiet">{props.value === undefined ? '\u00a0' : props.note}</span>
      </a>
    </li>
  );
}

/** One point for each sample. The highest one touches the top. */
function Curve({ rates }: { rates: readonly number[] }): VNode {
  const most = Math.max(1, ...rates);
  const points = rates.map((rate, second) => `${second},${100 - (100 * rate) / most}`).join(' ');
  const words = `Now ${formatRate(rates.at(-1) ?? 0)}, at most ${formatRate(rates.length === 0 ? 0 : most)}`;
  return (
    <>
      <p class="quiet">{words}</p>
      <svg
        class="curve"
        viewBox={`0 0 ${Math.max(1, rates.length - 1)} 100`}
        preserveAspectRatio="none"
        role="img"
        aria-label={words}
      >
        <polyline points={points} />
      </svg>
    </>
  );
}
