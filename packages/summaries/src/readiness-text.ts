/** The sentences in which `quarry status`, `quarry shelved` and the console report snapshot readiness. */

/** See `ShelvedSummary`. */
export interface ReadinessCounts {
  readonly snapshots: number;
  readonly readySnapshots: number;
  readonly seederSnapshots: number;
  readonly storeBytes: number;
  /** Lists the compute hosts that have a problem that slows down their unshelves. Undefined if there are none. */
  readonly slowHosts?: string | undefined;
}

/** States how many snapshots are ready, without a final period. There must be at least one snapshot. */
export function readyText({ snapshots, readySnapshots, seederSnapshots, slowHosts }: ReadinessCounts): string {
  const count = `${readySnapshots} of ${snapshots} snapshot${snapshots === 1 ? '' : 's'}`;
  if (slowHosts !== undefined && readySnapshots > 0)
    return `${count} ${readySnapshots === 1 ? 'is' : 'are'} ready, but unshelves on ${slowHosts} will be slow and may read from the Glance store ("quarry status" shows why)`;
  // A snapshot that only a seeder has cached is not ready either, even though it reads nothing from the store.
  const sources = seederSnapshots > 0 ? 'a seeder or the Glance store' : 'the Glance store';
  return `${count} can be unshelved without reading from ${sources}`;
}

/** Continues `readyText` with what the other snapshots would read, without a final period. Undefined if all are ready. */
export function unreadyText(counts: ReadinessCounts, formatBytes: (bytes: number) => string): string | undefined {
  const { snapshots, readySnapshots, seederSnapshots, storeBytes } = counts;
  const unready = snapshots - readySnapshots;
  if (unready === 0) return undefined;
  const [one, several] = readySnapshots === 0 ? ['It', 'They'] : ['The other one', 'The others'];
  const subject = unready === 1 ? one : several;
  if (seederSnapshots === 0) return `${subject} would read ${formatBytes(storeBytes)}`;
  if (seederSnapshots === unready) return `${subject} would read from a seeder's cache, but not from the store`;
  return `${seederSnapshots} would read from a seeder's cache, and ${unready - seederSnapshots} would read ${formatBytes(storeBytes)} from the store`;
}
