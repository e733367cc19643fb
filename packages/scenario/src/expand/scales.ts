import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import { ScenarioError } from '../format/scenario.ts';
import type { HostShare, Rate, Scenario, Span } from '../format/scenario.ts';

/** Conversion factors for the relative rates ("4x") and times ("0.5F", "0.5T") in a scenario file. */
export interface Scales {
  /** The host link rate, in bytes per second. */
  readonly link: number;
  /** The actual host link rate divided by the one in the scenario file. Absolute link rates are multiplied by this. */
  readonly stretch: number;
  /** The factor by which all sizes and rates are reduced. See `ExpandOptions.shrink`. */
  readonly shrink: number;
  /** The time unit F: how long the largest image takes over one host link. 0 until the images are generated. */
  readonly downloadMs: number;
  /** The time unit T: the lower bound on completion time. Undefined until it is computed. */
  readonly boundMs?: number;
}

export function linkScales(scenario: Scenario, link: number = scenario.hosts.link, shrink = 1): Scales {
  return { link: link * shrink, stretch: (link * shrink) / scenario.hosts.link, shrink, downloadMs: 0 };
}

/** Converts a link's rate to bytes per second. Absolute rates scale with the host link rate. */
export function linkRateOf(rate: Rate, scales: Scales): number {
  return rate.amount * (rate.unit === 'links' ? scales.link : scales.stretch);
}

/** Converts a rate other than a link's, such as a disk's, to bytes per second. Absolute rates ignore `--link`. */
export function plainRateOf(rate: Rate, scales: Scales): number {
  return rate.amount * (rate.unit === 'links' ? scales.link : scales.shrink);
}

export function msOf(span: Span, scales: Scales): number {
  if (span.unit === 'ms') return span.amount;
  if (span.unit === 'downloads') return span.amount * scales.downloadMs;
  if (scales.boundMs === undefined)
    throw new TypeError('cannot convert a time in units of T before the lower bound is computed');
  return span.amount * scales.boundMs;
}

export function impossible(scenario: Scenario, problem: string, details: Record<string, unknown> = {}): ScenarioError {
  return new ScenarioError('SCENARIO_IMPOSSIBLE', `${scenario.file}: ${problem}`, {
    details: { file: scenario.file, ...details },
  });
}

/**
 * Converts a share of the hosts to a count of at least 1. Rounds up, but ignores floating-point error so that 10% of 30
 * hosts is 3 rather than 4.
 */
export function countOf(share: HostShare, hostCount: number): number {
  if (share.unit === 'hosts') return share.amount;
  return Math.max(1, Math.ceil(share.amount * hostCount - 1e-9));
}

export function byTime(a: { readonly atMs: number }, b: { readonly atMs: number }): number {
  return a.atMs - b.atMs;
}

/**
 * Returns an independent random stream for each purpose, so that adding a fault to a scenario, for example, does not
 * change its arrival times.
 */
export function scenarioRandom(seed: number, purpose: string): Random {
  let hash = 0x811c9dc5; // FNV-1a
  for (const letter of purpose) hash = Math.imul(hash ^ letter.charCodeAt(0), 0x01000193);
  return createSeededRandom((seed ^ hash) >>> 0);
}

/** A random integer from 0 to count - 1. */
export function randomIndex(count: number, random: Random): number {
  return Math.floor(random.next() * count);
}
