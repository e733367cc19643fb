import type { FindingLevel, Finding, HealthSummary, Limits, NamedHost } from '@quarry/summaries';
import type { Abortable, Clock, Random } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import type { DataFinding } from '../../cluster/data-problems.ts';
import type { KeyReader } from '../../cluster/open-network.ts';
import type { OriginBudgetSummary, TrackerSummary } from '../../common/call-types.ts';
import type { Config } from '../../config/config.ts';

/** Everything that the checks need to know about a host. Tests inject hosts with simulated problems. */
export interface ExaminedHost {
  readonly config: Config;
  /** Undefined if no daemon is running. */
  readonly role: Role | undefined;
  /** The state of the running daemon. Undefined if no daemon is running. */
  readonly daemon: DaemonFacts | undefined;
  readonly clock: Clock;
  readonly random: Random;
  /** The directory that contains `proc`, `sys` and `etc`. */
  readonly root: string;
  readonly keys: KeyReader;
}

/** Current state of a running daemon. */
export interface DaemonFacts {
  readonly version: string;
  readonly uptimeMs: number;
  /** The daemon's multiaddrs. */
  readonly addresses: readonly string[];
  readonly members: readonly MemberFacts[];
  readonly tracker: TrackerSummary | null;
  /** Hosts that this daemon's tracker has temporarily suspended as sources. */
  readonly setAside: readonly (NamedHost & { readonly reason: string })[];
  /** Hosts that tried to connect without a certificate for this cluster, most recent first. */
  readonly strangers: readonly { readonly host: string; readonly attempts: number; readonly agoMs: number }[];
  /** Bootstrap addresses whose latest connection attempt failed, mapped to the error. */
  readonly unreachable: ReadonlyMap<string, unknown>;
  readonly banned: readonly (NamedHost & { readonly reason: string; readonly isClusterWide: boolean })[];
  readonly dataFinding: DataFinding | undefined;
  /** The limits in effect, which differ from the configured ones if `quarry limits` has changed them. */
  readonly limits: Pick<Limits, 'originBytesPerSecond' | 'originReads'>;
  readonly originBudget: OriginBudgetSummary | undefined;
  readonly cachedBytes: number;
  readonly maxBytes: number;
  readonly pinnedPacks: number;
  /**
   * Returns the daemon's own Glance token. The checks reuse it because repeated logins with an incorrect password could
   * lock the account.
   */
  readonly readToken?: (() => Promise<string>) | undefined;
  /** Whether Glance has asked the daemon's own account to wait. */
  readonly isGlanceThrottled?: (() => boolean) | undefined;
  /** Checks registered by features, keyed by name. */
  readonly checks: ReadonlyMap<string, (options: Abortable) => Promise<readonly Finding[]>>;
}

export interface MemberFacts {
  readonly peer: string;
  readonly role: Role;
  readonly zone: string;
  readonly version: string;
  readonly addresses: readonly string[];
}

/** Factories for the findings of one check. Scripts and the console identify the check by its name, `check`. */
export interface Findings {
  readonly ok: (message: string) => Finding;
  /** The component works, but is degraded or will fail soon. */
  readonly warning: (message: string, advice: string) => Finding;
  /** The component does not work. */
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
