/** One line in the output of `quarry doctor`. */
export interface Finding {
  readonly check: string;
  readonly level: 'ok' | 'warning' | 'error';
  readonly message: string;
  /** Empty if no action is needed. */
  readonly advice: string;
  // See `Finding` in the summaries package.
  readonly cause?: string;
  readonly slowsUnshelves?: boolean;
  readonly isLocal?: boolean;
}
