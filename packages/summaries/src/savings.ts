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

/** Returns the three figures as phrases: the difference, the bytes requested and the bytes sent. */
export function savingsText(
  { requestedBytes, sentBytes, savedBytes }: Savings,
  formatBytes: (bytes: number) => string,
): readonly [difference: string, requested: string, sent: string] {
  const share = savedBytes > 0 ? ` (${Math.floor((100 * savedBytes) / requestedBytes)}%)` : '';
  return [
    savedBytes < 0 ? `${formatBytes(-savedBytes)} extra` : `${formatBytes(savedBytes)} saved${share}`,
    `Nova requested ${formatBytes(requestedBytes)}`,
    `the store sent ${formatBytes(sentBytes)}`,
  ];
}
