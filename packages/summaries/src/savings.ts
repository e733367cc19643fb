/** The cluster's savings, which `quarry status`, the console and the metrics all display. */

/** The totals of one period, in the sizes of Glance's files. */
export interface Savings {
  /** What Nova and `quarry fetch` requested, which is what the store would have sent without Quarry. */
  readonly requestedBytes: number;
  /** What nodes and seeders read from the Glance store, including prefetches and background reads. */
  readonly sentBytes: number;
  /** The difference. Negative if the store sent data that has not been requested yet. */
  readonly savedBytes: number;
}

export interface ClusterSavings {
  readonly today: Savings;
  /** Today and the six days before it. */
  readonly week: Savings;
}

export function savingsOf({ requestedBytes, sentBytes }: Omit<Savings, 'savedBytes'>): Savings {
  return { requestedBytes, sentBytes, savedBytes: requestedBytes - sentBytes };
}

/** Returns the figures as phrases. `share` can follow `difference`, and is empty unless something was saved. */
export function savingsText(
  { requestedBytes, sentBytes, savedBytes }: Savings,
  formatBytes: (bytes: number) => string,
): Readonly<Record<'requested' | 'sent' | 'difference' | 'share', string>> {
  return {
    requested: `Nova requested ${formatBytes(requestedBytes)}`,
    sent: `the store sent ${formatBytes(sentBytes)}`,
    difference: `${formatBytes(Math.abs(savedBytes))} ${savedBytes < 0 ? 'extra' : 'saved'}`,
    share: savedBytes > 0 ? ` (${Math.floor((100 * savedBytes) / requestedBytes)}%)` : '',
  };
}
