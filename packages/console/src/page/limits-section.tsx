import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { count, expectedValue, rate } from '@quarry/runtime/amount-kinds';
import type { Limits } from '@quarry/summaries';
import { formatCount, formatRate, sentence } from './format.ts';
import { ReadOnly, useChange, usePage } from './page.tsx';

type LimitName = keyof Limits;

const LIMITS: readonly { readonly name: LimitName; readonly title: string; readonly isOfCluster: boolean }[] = [
  { name: 'originBytesPerSecond', title: 'Read rate from Glance (cluster-wide)', isOfCluster: true },
  { name: 'originReads', title: 'Concurrent reads from Glance (cluster-wide)', isOfCluster: true },
  { name: 'uploadBytesPerSecond', title: 'Upload rate from this host to peers', isOfCluster: false },
  { name: 'downloadBytesPerSecond', title: 'Download rate from peers to this host', isOfCluster: false },
];

export function LimitsSection(): VNode {
  const { session } = usePage();
  return (
    <>
      <ReadOnly />
      {session && LIMITS.map((limit) => <Limit key={limit.name} {...limit} value={session.limits[limit.name]} />)}
      <p class="quiet">
        Glance limits apply to all hosts that trust this host, and persist across restarts. The other limits last until
        this daemon stops.
      </p>
    </>
  );
}

function valueText(name: LimitName, value: number | null): string {
  if (value === null) return 'no limit';
  return name === 'originReads' ? formatCount(value) : formatRate(value);
}

function Limit(props: { name: LimitName; title: string; isOfCluster: boolean; value: number | null }): VNode {
  const { name, title, isOfCluster, value } = props;
  const [text, setText] = useState('');
  const change = useChange();
  const kind = name === 'originReads' ? count : rate;
  const parsed = kind.parse(text.trim());
  const amount = parsed === Infinity ? null : parsed;
  const isInvalid = text.trim() !== '' && amount === undefined;
  return (
    <form
      class="card"
      onSubmit={(event) => {
        event.preventDefault();
        if (amount === undefined) return;
        const body = { [name]: amount, ...(isOfCluster ? { isClusterWide: true } : {}) };
        change.run('/v1/limits', body, `Set to ${valueText(name, amount)}.`);
        setText('');
      }}
    >
      <label for={name}>{title}</label>
      <p class="limit-now">{valueText(name, value)}</p>
      <div class="tools">
        <input
          id={name}
          type="text"
          autoComplete="off"
          placeholder={name === 'originReads' ? '8 or unlimited' : '100 MiB/s or unlimited'}
          value={text}
          disabled={change.isDisabled}
          aria-invalid={isInvalid}
          aria-describedby={`${name}-advice`}
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <button type="submit" disabled={change.isDisabled || amount === undefined}>
          Set
        </button>
        <span id={`${name}-advice`} class="failed">
          {isInvalid && sentence(`the limit must be ${expectedValue(kind, text)}`)}
        </span>
      </div>
      {change.outcome}
    </form>
  );
}
