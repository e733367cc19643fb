import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import { ScenarioError } from '../format/scenario.ts';
import type { HostShare, Rate, Scenario, Span } from '../format/scenario.ts';

/** The units of relative rates and times. */
export interface Scales {
  /** Bytes per second. */
  readonly link: number;
  /** The factor by which the link rate in the file was changed. Absolute rates of links change with it. */
  readonly stretch: number;
  /** The unit F. 0 until the images are known. */
  readonly downloadMs: number;
  /** The unit T. Undefined until the bound is known. */
  readonly boundMs?: number;
}

export function linkScales(scenario: Scenario, link: number = scenario.hosts.link): Scales {
  return { link, stretch: link / scenario.hosts.link, downloadMs: 0 };
}

/** The rate of a link in bytes per second. */
export function linkRateOf(rate: Rate, scales: Scales): number {
  return rate.amount * (rate.unit === 'links' ? scales.link : scales.stretch);
}

/** A rate that does not belong to a link. Absolute values do not change. */
export function plainRateOf(rate: Rate, scales: Scales): number {
  return rate.amount * (rate.unit === 'links' ? scales.link : 1);
}

export function msOf(span: Span, scales: Scales): number {
  if (span.unit === 'ms') return span.amount;
  if (span.unit === 'downloads') return span.amount * scales.downloadMs;
  if (scales.boundMs === undefined) throw new TypeError('a time in T before the bound is known');
  return span.amount * scales.boundMs;
}

export function impossible(scenario: Scenario, problem: string, details: Record<string, unknown> = {}): ScenarioError {
  return new ScenarioError('SCENARIO_IMPOSSIBLE', `${scenario.file}: ${problem}`, {
    details: { file: scenario.file, ...details },
  });
}

/** At least one host. Rounds up, but ignores rounding errors: 10 % of 30 are 3. */
export function countOf(share: HostShare, hostCount: number): number {
  if (share.unit === 'hosts') return share.amount;
  return Math.max(1, Math.ceil(share.amount * hostCount - 1e-9));
}

export function byTime(a: { readonly atMs: number }, b: { readonly atMs: number }): number {
  return a.atMs - b.atMs;
}

/** A separate random source for each purpose. So another fault in a file does not change the arrivals. */
export function scenarioRandom(seed: number, purpose: string): Random {
  let hash = 0x811c9dc5; // FNV-1a
  for (const letter of purpose) hash = Math.imul(hash ^ letter.charCodeAt(0), 0x01000193);
  return createSeededRandom((seed ^ hash) >>> 0);
}

/** A random integer from 0 to count - 1. */
export function randomIndex(count: number, random: Random): number {
  return Math.floor(random.next() * count);
}
