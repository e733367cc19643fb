/** The cards without charts that are shared by the console's Overview page and the load test report. */
import type { ComponentChildren, VNode } from 'preact';
import { savingsText, type HostProgress, type Savings } from '@quarry/summaries';
import type { Problem } from '../report.ts';
import { formatBytes } from './format.ts';
import { causeOf, isRunning, stateText } from './host-progress.ts';
import type { Verdict } from './verdict.ts';

export function VerdictCard(props: {
  verdict: Verdict;
  slowest: HostProgress | undefined;
  note?: string | undefined;
  children?: ComponentChildren;
}): VNode {
  const { verdict, slowest, note } = props;
  const cause = slowest && causeOf(slowest);
  return (
    <section class={`card verdict ${verdict.kind}`}>
      <p>
        <b>{verdict.headline}:</b> {verdict.reason}.
      </p>
      {slowest && (
        <p>
          Slowest host{verdict.kind === 'idle' && !isRunning(slowest) && ' in the most recent downloads'}:{' '}
          <b>{slowest.host}</b> ({stateText(slowest)}).
          {cause !== undefined && (
            <>
              {' '}
              Main cause: <b>{cause}</b>.
            </>
          )}
        </p>
      )}
      {props.children}
      {note !== undefined && <p class="quiet">{note}</p>}
    </section>
  );
}

export function Tile({ title, value, notes }: { title: string; value: string; notes: readonly string[] }): VNode {
  return (
    <section class="card tile">
      <h3>{title}</h3>
      <p class="tile-value">{value}</p>
      {notes.map((note) => (
        <p key={note} class="quiet">
          {note}
        </p>
      ))}
    </section>
  );
}

export function SavedTile({ title, savings }: { title: string; savings: Savings | null | undefined }): VNode {
  if (!savings) return <Tile title={title} value="–" notes={['not measured']} />;
  const { requested, sent, difference, share } = savingsText(savings, formatBytes);
  return <Tile title={`${title}${share}`} value={difference} notes={[requested, sent]} />;
}

const LEVELS = { error: '✕ Error', warning: '! Warning' } as const;

/** Lists problems, errors first, followed by `children`. `isComplete` is true once every check has a result. */
export function Attention(props: {
  problems: readonly Problem[];
  isComplete: boolean;
  children?: ComponentChildren;
}): VNode {
  const problems = props.problems.toSorted((a, b) => a.level.localeCompare(b.level));
  return (
    <section class="card side">
      <h3>Needs attention{problems.length > 0 && ` (${problems.length})`}</h3>
      {problems.length === 0 ? (
        props.isComplete && <p class="empty">Nothing needs attention.</p>
      ) : (
        <ul class="problems" tabIndex={0} aria-label="Problems">
          {problems.map(({ level, text }) => (
            <li key={text}>
              <b class={level}>{LEVELS[level]}</b> {text}
            </li>
          ))}
        </ul>
      )}
      {props.children}
    </section>
  );
}
