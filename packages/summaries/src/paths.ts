/**
 * The GET endpoints that the console reads, all of which return JSON. Times are in Unix milliseconds, sizes in bytes,
 * and rates in bytes per second. Null means unlimited or unknown.
 */
export const summaryPaths = {
  session: '/v1/summary/session',
  overview: '/v1/summary/overview',
  cluster: '/v1/summary/cluster',
  /** `ListedHost[]`, sorted by name. Available only on a seeder. */
  hostList: '/v1/hosts',
  /** Running downloads on this daemon, and on the members that report theirs. */
  transfers: '/v1/summary/transfers',
  /**
   * Finished downloads of one node, newest first. Append `/<fetch>` for a single download with its explanation, or
   * `?host=<peer>` for the downloads of another node.
   */
  fetches: '/v1/summary/fetches',
  /** The failed, slowest and most recent finished downloads on this daemon, and on the members that report theirs. */
  clusterFetches: '/v1/summary/cluster-fetches',
  /** `ShelvedHistory`. Available only on a seeder. */
  shelvedHistory: '/v1/summary/shelved-history',
  /** `UnreadySnapshot[]`, newest first. Available only on a seeder. */
  unready: '/v1/summary/unready',
  /** `InstanceHistory`. Append `?what=` and an instance, a request ID or a snapshot, and `&host=` to ask one host. */
  instance: '/v1/summary/instance',
  health: '/v1/summary/health',
  /** `ImageDistribution`. Available only on a seeder. */
  distribution: '/v1/summary/distribution',
} as const;
