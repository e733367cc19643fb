import type { FindingLevel, Finding, HealthSummary, Limits } from '@quarry/summaries';
import type { Abortable, Clock, Random } from '@quarry/runtime';
import type { DataProblem, Role } from '@quarry/tracker';
import type { DataFinding } from '../../cluster/data-problems.ts';
import type { KeyReader } from '../../cluster/open-network.ts';
import type { HostOutage, OriginBudgetSummary, TrackerSummary } from '../../common/call-types.ts';
import type { Config } from '../../config/config.ts';

/** The host to examine, with everything that a check needs. Tests pass in hosts with problems. */
export interface ExaminedHost {
  readonly config: Config;
  /** Undefined if no daemon runs. */
  readonly role: Role | undefined;
  /** Facts from the running daemon. Undefined if none runs. */
  readonly daemon: DaemonFacts | undefined;
  readonly clock: Clock;
  readonly random: Random;
  /** Directory that contains `proc`, `sys` and `etc`. */
  readonly root: string;
  readonly keys: KeyReader;
}

/** Current state of a running daemon. */
export interface DaemonFacts {
  readonly version: string;
  readonly uptimeMs: number;
  /** Multiaddrs of the daemon. */
  readonly addresses: readonly string[];
  readonly members: readonly MemberFacts[];
  readonly outages: readonly HostOutage[];
  readonly tracker: TrackerSummary | null;
  /** Hosts that the tracker of this daemon does not use as sources for now. */
  readonly setAside: readonly { readonly host: string; readonly reason: string }[];
  /** Hosts that tried to connect without a certificate of this cluster, the latest first. */
  readonly strangers: readonly { readonly host: string; readonly attempts: number; readonly agoMs: number }[];
  /** Bootstrap addresses that the daemon could not connect to at its last attempt, with the error. */
  readonly unreachable: ReadonlyMap<string, unknown>;
  readonly banned: readonly { readonly peer: string; readonly reason: string }[];
  readonly dataFinding: DataFinding | undefined;
  /** Current limits. `quarry limits` may have changed the configured ones. */
  readonly limits: Pick<Limits, 'originBytesPerSecond' | 'originReads'>;
  readonly originBudget: OriginBudgetSummary | undefined;
  readonly cachedBytes: number;
  readonly maxBytes: number;
  readonly pinnedPacks: number;
  /** Returns the daemon's own token for Glance. A login for each check could lock an account with a wrong password. */
  readonly readToken?: (() => Promise<string>) | undefined;
  /** Checks of features, by name. */
  readonly checks: ReadonlyMap<string, (looking: Abortable) => Promise<readonly Finding[]>>;
}

export interface MemberFacts {
  readonly peer: string;
  readonly host?: string;
  readonly dataProblem?: DataProblem | undefined;
  readonly role: Role;
  readonly zone: string;
  readonly version: string;
  readonly addresses: readonly string[];
  /** Difference between this clock and the clock of the node. Positive: this one is ahead. */
  readonly clockAheadMs: number;
}

/** Creates the findings of one check. `check` is its name for scripts and the console. */
export interface Findings {
  readonly ok: (message: string) => Finding;
  /** The checked part works, but badly or not for long. */
  readonly warning: (message: string, advice: string) => Finding;
  /** The checked part does not work. */
  readonly error: (message: string, advice: string) => Finding;
}

export function findingsOf(check: string): Findings {
  return {
    ok: (message) => ({ check, level: 'ok', message, advice: '' }),
    warning: (message, advice) => ({ check, level: 'warning', message, advice }),
    error: (message, advice) => ({ check, level: 'error', message, advice }),
  };
}

const LEVELS: readonly FindingLevel[] = ['ok', 'warning', 'error'];

export function healthOf(findings: readonly Finding[]): HealthSummary {
  const worst = Math.max(0, ...findings.map(({ level }) => LEVELS.indexOf(level)));
  return { level: LEVELS[worst] ?? 'error', findings };
}
