/** A line of `quarry doctor`. */
export interface Finding {
  readonly check: string;
  readonly level: 'ok' | 'warning' | 'error';
  readonly message: string;
  /** Empty if there is nothing to do. */
  readonly advice: string;
}
