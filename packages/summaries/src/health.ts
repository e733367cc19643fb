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
  /** The topic of the daemon warning that reports the same problem, if any. */
  readonly topic?: string;
}
