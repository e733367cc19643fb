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
  health: '/v1/summary/health',
  /** `ImageDistribution`. Available only on a seeder. */
  distribution: '/v1/summary/distribution',
} as const;
