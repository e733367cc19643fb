/** A line of `quarry doctor`. */
export interface Finding {
  readonly check: string;
  readonly level: 'ok' | 'warning';
  readonly says: string;
  /** Empty if there is nothing to do. */
  readonly advice: string;
}
