/** Determines whether the Glance store is the bottleneck. */
import type { HostProgress, OriginTraffic } from '@quarry/summaries';
import { counted, formatCount, formatPercent, formatRate } from './format.ts';
import { isRunning, spanOf } from './host-progress.ts';

/** Rendered as a single sentence: `headline: reason.` */
export interface Verdict {
  readonly kind: 'idle' | 'free' | 'full' | 'unsure';
  readonly headline: string;
  readonly reason: string;
}

export interface Ceiling {
  readonly name: 'limit' | 'link';
  readonly bytesPerSecond: number;
}

/** Current rates are averaged over this window, because hosts report in bursts. */
const NOW_MS = 10_000;
/**
 * The store counts as saturated at this fraction of its ceiling. Protocol overhead and gaps between requests prevent it
 * from reaching 100%.
 */
const FULL = 0.85;
/** If store throughput exceeds the limit by this factor, the limit evidently does not apply to that traffic. */
const EXCEEDED = 1.25;

function rateOf(bytes: readonly number[], everyMs: number): number {
  return (1000 * bytes.reduce((sum, each) => sum + each, 0)) / Math.max(1, bytes.length * everyMs);
}

/** Returns the current rates in bytes per second, excluding any time before the running storm started. */
export function ratesNow(origin: OriginTraffic, hosts: readonly HostProgress[]): { sent: number; delivered: number } {
  const stormMs = hosts.some(isRunning) ? Math.max(...hosts.map(spanOf)) : NOW_MS;
  const count = Math.max(1, Math.floor(Math.min(NOW_MS, stormMs) / origin.everyMs));
  return {
    sent: rateOf(origin.sentBytes.slice(-count), origin.everyMs),
    delivered: rateOf(origin.deliveredBytes.slice(-count), origin.everyMs),
  };
}

/**
 * Returns the lower of the rate limit and the link speed, or undefined if neither is known. If the measured `rate`
 * clearly exceeds the limit, prefers the link speed.
 */
export function ceilingOf(origin: OriginTraffic, rate: number): Ceiling | undefined {
  const { limitBytesPerSecond: limit, linkBytesPerSecond: link } = origin;
  if (limit && (!link || (limit <= link && rate <= EXCEEDED * limit))) return { name: 'limit', bytesPerSecond: limit };
  return link ? { name: 'link', bytesPerSecond: link } : undefined;
}

/** Formats utilization, such as `40% of its link`. The value can exceed 100%. */
export function utilizationText(
  rate: number,
  { name, bytesPerSecond }: Ceiling,
  article: 'its' | 'the' = 'its',
): string {
  const fraction = rate / bytesPerSecond;
  return `${fraction > 1 ? `${formatCount(100 * fraction)}%` : formatPercent(fraction)} of ${article} ${name}`;
}

/** Returns the current verdict. A node sees only its own traffic, so it cannot rule out the store as the bottleneck. */
export function currentVerdict(origin: OriginTraffic, hosts: readonly HostProgress[], isWholeCluster = true): Verdict {
  const verdict = trafficVerdict(origin, hosts, isWholeCluster);
  const waiting = hosts.reduce((sum, { downloads }) => sum + (downloads.waiting ?? 0), 0);
  if (waiting === 0) return verdict;
  const waits = `${counted(waiting, 'download')} ${waiting === 1 ? 'is' : 'are'} waiting for a seeder`;
  return { ...verdict, reason: `${verdict.reason}; ${waits}` };
}

function trafficVerdict(origin: OriginTraffic, hosts: readonly HostProgress[], isWholeCluster: boolean): Verdict {
  const running = hosts.filter(isRunning);
  if (!isWholeCluster) {
    const count = running.reduce((sum, { downloads }) => sum + downloads.running, 0);
    const reason = count > 0 ? `${counted(count, 'download')} in progress` : 'it is waiting for requests';
    return { kind: 'idle', headline: `This host is ${running.length > 0 ? '' : 'not '}downloading`, reason };
  }
  // Check the traffic too, because a seeder can read from Glance while no host is downloading.
  if (running.length === 0 && !origin.sentBytes.at(-1))
    return { kind: 'idle', headline: 'The store is not a bottleneck now', reason: 'no host is downloading' };
  const { sent, delivered } = ratesNow(origin, hosts);
  const verdict = verdictOf(origin, sent, running, false);
  if (running.length === 0 && verdict.kind === 'unsure')
    return { kind: 'idle', headline: 'No host is waiting for the store', reason: `it is sending ${formatRate(sent)}` };
  // Prefetches and replication between hosts appear in neither rate, but only a host that receives data has an ETA.
  const isFlowing = sent + delivered > 0 || running.some(({ etaMs }) => etaMs !== null);
  // A paused or broken store also has an idle link, so zero traffic does not rule it out as the bottleneck.
  if (verdict.kind === 'free' && !isFlowing)
    return {
      kind: 'unsure',
      headline: 'No data is flowing',
      reason: 'the store is sending nothing, and hosts are receiving nothing',
    };
  return verdict;
}

/** Returns the verdict for a finished load test. The samples in `origin` must cover exactly that test. */
export function loadTestVerdict(origin: OriginTraffic, hosts: readonly HostProgress[]): Verdict {
  const { sentBytes, everyMs } = origin;
  if (sentBytes.length === 0)
    return { kind: 'unsure', headline: 'Inconclusive', reason: 'store throughput was not measured' };
  const rate = rateOf(sentBytes, everyMs);
  const verdict = verdictOf(origin, rate, hosts, true);
  const ceiling = ceilingOf(origin, rate);
  if (verdict.kind === 'full' || !ceiling) return verdict;
  const full = sentBytes.filter((bytes) => rateOf([bytes], everyMs) >= FULL * ceiling.bytesPerSecond);
  const fraction = full.length / sentBytes.length;
  if (fraction < 0.25) return verdict;
  const headline = `The store was the bottleneck for ${formatPercent(fraction)} of the time`;
  return {
    kind: fraction < 0.5 ? 'unsure' : 'full',
    headline,
    reason: `on average it used ${utilizationText(rate, ceiling)}`,
  };
}

function verdictOf(origin: OriginTraffic, rate: number, hosts: readonly HostProgress[], isPast: boolean): Verdict {
  const [is, sends, wait] = isPast ? ['was', 'on average it sent', 'waited'] : ['is', 'it is sending', 'wait'];
  const ceiling = ceilingOf(origin, rate);
  const use = ceiling ? `, ${utilizationText(rate, ceiling)}` : '';
  const idle = isPast ? 'it sent nothing' : 'it is sending nothing';
  const sent = rate === 0 ? idle : `${sends} ${formatRate(rate)}${use}`;
  if (ceiling && rate >= FULL * ceiling.bytesPerSecond)
    return { kind: 'full', headline: `The store ${is} the bottleneck`, reason: sent };
  // Slow disks or a busy seeder can make hosts wait for the store even though its link is not saturated.
  const waiting = hosts.filter(({ bottleneck }) => bottleneck === 'store').length;
  if (2 * waiting > hosts.length) {
    const where =
      waiting === hosts.length ? counted(waiting, 'host') : `${waiting} of ${counted(hosts.length, 'host')}`;
    const reason = `${sent}, and downloads on ${where} mostly ${wait} for it`;
    return { kind: 'unsure', headline: `The store may ${isPast ? 'have been' : 'be'} the bottleneck`, reason };
  }
  if (ceiling || rate === 0) return { kind: 'free', headline: `The store ${is} not the bottleneck`, reason: sent };
  const others = hosts.filter(({ bottleneck }) => bottleneck === 'other').length;
  if (2 * others > hosts.length) {
    const reason = `${sent}, and downloads mostly ${isPast ? 'did' : 'do'} not wait for it`;
    return { kind: 'free', headline: `The store ${is} probably not the bottleneck`, reason };
  }
  return {
    kind: 'unsure',
    headline: 'Inconclusive',
    reason: `the store has no limit and no known link speed; ${sent}`,
  };
}
