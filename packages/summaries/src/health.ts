/** The problems of one host or, on a seeder, of the whole cluster, together with the checks that passed. */
export interface HealthSummary {
  /** The most severe level among the findings. */
  readonly level: FindingLevel;
  readonly findings: readonly Finding[];
}

export type FindingLevel = 'ok' | 'warning' | 'error';

export interface Finding {
  /** The name of the check: `disk-space`, `glance`, `clock`, ... */
  readonly check: string;
  readonly level: FindingLevel;
  /** The result in one sentence. */
  readonly message: string;
  /** What the operator should do, or empty if no action is needed. */
  readonly advice: string;
  /** Identifies the problem in metrics and when grouping hosts. Defaults to the name of the check. */
  readonly cause?: string;
  /** All hosts that have the problem, of which `message` may name only some. Undefined for the responding host. */
  readonly hosts?: readonly NamedHost[];
  /** Whether the problem makes this host's unshelves slow, even for snapshots that are ready. */
  readonly slowsUnshelves?: boolean;
  /** Whether the problem is not reported to the seeders, because they detect it too or another finding covers it. */
  readonly isLocal?: boolean;
}

export interface NamedHost {
  readonly peer: string;
  readonly host: string;
}
