/** A metric declaration. Names follow the Prometheus conventions: `_bytes`, `_seconds`, and `_total` for counters. */
export interface MetricSpec {
  readonly type: 'counter' | 'gauge' | 'histogram';
  readonly help: string;
  readonly labels: readonly string[];
  /** For a counter, the values of each label. Every combination of them is exported from startup, with the value 0. */
  readonly values?: LabelValues;
}

export type LabelValues = Readonly<Record<string, readonly string[]>>;

export type MetricTable = Readonly<Record<string, MetricSpec>>;

export const gauge = (help: string, ...labels: string[]): MetricSpec => ({ type: 'gauge', help, labels });
/** A counter must list its label values, because Prometheus cannot see the increase that creates a series. */
export const counter = (help: string, values: LabelValues = {}): MetricSpec => ({
  type: 'counter',
  help,
  labels: Object.keys(values),
  values,
});
export const histogram = (help: string, ...labels: string[]): MetricSpec => ({ type: 'histogram', help, labels });

const via = ['gateway', 'file', 'base', 'lazy', 'unshelve', 'prefetch', 'seed'];
const served = ['quarry', 'passed', 'prepared', 'interrupted'];
const encoding = ['plain', 'zstd'];
const carrier = ['bulk', 'libp2p'];
const SERVER_ERRORS = Array.from({ length: 12 }, (_, index) => String(500 + index));

/** The core metrics. Each feature declares its own metrics separately. */
export const coreMetrics = {
  quarry_info: gauge(
    'Always 1. The role is node or seeder, and digest is the hash library.',
    'version',
    'role',
    'zone',
    'digest',
    'node_version',
  ),
  process_resident_memory_bytes: gauge('Resident memory size of the daemon.'),
  process_cpu_seconds_total: counter('User and system CPU time used by the daemon.'),
  process_start_time_seconds: gauge('Start time of the daemon, in Unix seconds.'),
  process_open_fds: gauge('Open file descriptors.'),
  process_max_fds: gauge('Maximum number of open file descriptors, or +Inf if unlimited.'),
  quarry_heap_used_bytes: gauge('JavaScript heap in use, excluding the transfer thread.'),
  quarry_event_loop_busy_seconds_total: counter(
    "Busy time of the event loop. Its rate is the main thread's utilization.",
  ),
  quarry_event_loop_lag_seconds: gauge(
    'Longest event loop delay in the last 30 to 60 s, during which the daemon could not respond.',
  ),
  quarry_time_seconds: gauge("This host's wall clock, in Unix seconds, for detecting clock skew."),
  quarry_cache_present_bytes: gauge('Total size of the chunks in the cache.'),
  quarry_cache_stored_bytes: gauge(
    "Size of the cached chunks that count toward cache.maxBytes, which excludes those stored in Nova's base files.",
  ),
  quarry_cache_max_bytes: gauge('Configured limit for quarry_cache_stored_bytes (cache.maxBytes).'),
  quarry_cache_packs: gauge('Packs in the cache.'),
  quarry_cache_pinned_packs: gauge('Pinned packs, which are evicted last or never.'),
  quarry_cache_free_bytes: gauge("Free space available to the daemon on the cache's file system."),
  quarry_cache_filesystem_bytes: gauge("Total size of the cache's file system."),
  quarry_cache_evicted_bytes_total: counter('Bytes evicted from the cache, measured as size on disk.'),
  quarry_members: gauge('Hosts in the cluster, including this one.'),
  quarry_seeders: gauge('Seeders in the cluster, including this host if it is one.'),
  quarry_host_problem: gauge(
    '1 for each problem that `quarry status` lists, by host, cause (such as writer, nova-bypass, upload, offline, passthrough, cache, shelved, glance-slow, versions) and fix. Reported only by seeders.',
    'host',
    'cause',
    'fix',
  ),
  quarry_host_absent: gauge(
    '1 for each host that belongs to the cluster but is offline. Reported only by seeders.',
    'host',
  ),
  quarry_host_passthrough: gauge(
    "1 for each connected host that only forwards Nova's requests to Glance, by reason: gateway (the node is not serving Nova), cache (its cache disk is failing). Reported only by seeders.",
    'host',
    'reason',
  ),
  quarry_is_tracker: gauge(
    '1 if this host uses its own tracker, otherwise 0. A cluster has exactly one tracker unless it is partitioned.',
  ),
  quarry_tracker_streams: gauge("Active streams assigned by this host's tracker."),
  quarry_tracker_waiting_segments: gauge(
    "Segments that hosts need and for which this host's tracker has no available source.",
  ),
  quarry_tracker_suspended_hosts: gauge("Hosts that this host's tracker has temporarily suspended as sources."),
  quarry_tracker_origin_streams_total: counter(
    "Streams from a seeder or Glance that this host's tracker has assigned.",
  ),
  quarry_tracker_repeated_origin_streams_total: counter(
    'Streams from a seeder or Glance whose segment had already been read from the Glance store. Read amplification is total / (total - repeated), where total is quarry_tracker_origin_streams_total.',
  ),
  quarry_tracker_origin_reads: gauge("Active Glance reads that this host's tracker has granted."),
  quarry_banned_peers: gauge('Banned hosts.'),
  quarry_paused: gauge('1 if an operator has paused reads from Glance, otherwise 0.'),
  quarry_lazy_incomplete_files: gauge(
    'Incomplete lazy files. The instances that use them still depend on the cluster.',
  ),
  quarry_lazy_failed_reader: gauge(
    '1 for each instance or program that has had an I/O error on a lazy file, or whose FUSE server has stopped.',
    'reader',
  ),
  quarry_lazy_read_wait_seconds_total: counter('Time that reads from lazy files have spent waiting for other hosts.'),
  quarry_pins: gauge('Pins on this host, by owner: operator, prefetch, shelve, lazy.', 'owner'),
  quarry_incomplete_pins: gauge('Pins on this host whose download is in progress or has failed, by owner.', 'owner'),
  quarry_shelved_snapshots: gauge('Snapshots of shelved instances known to this seeder.'),
  quarry_shelved_ready_snapshots: gauge('Shelved snapshots whose chunks are all on connected compute hosts.'),
  quarry_shelved_store_bytes: gauge(
    'Bytes that would be read from the Glance store if all shelved instances were unshelved now.',
  ),
  quarry_shelved_recent_snapshots: gauge('Shelved snapshots that are no older than `pins.recentMs`.'),
  quarry_shelved_ready_recent_snapshots: gauge('Shelved snapshots that are both recent and ready.'),
  quarry_shelved_unready_snapshots: gauge(
    'Shelved snapshots that are not ready, by reason: replicating, no-capacity, no-host, no-group, replication-off, hosts-offline, already-read, seeder-refused, replication-failed, purged, or old (any snapshot that is not recent).',
    'reason',
  ),
  quarry_shelved_missing_cache_bytes: gauge(
    'Additional cache capacity needed across all hosts to hold one replica of each recent snapshot.',
  ),
  quarry_shelved_background_read_bytes_total: counter(
    'Bytes of shelved snapshots that this seeder has read from the Glance store with no download waiting for them.',
  ),
  quarry_shelved_count_is_exact: gauge(
    '1 if the shelved snapshot metrics are exact. 0 if this seeder might not know all shelved snapshots, or if one of their private base images is not on any host.',
  ),
  quarry_draining: gauge('1 if an operator is draining this host, otherwise 0. A draining host accepts no new images.'),
  quarry_log_lines_dropped_total: counter(
    'Log lines that were dropped because the log reader was too slow or had disconnected.',
  ),
  quarry_audit_failures_total: counter('Failed writes to the audit log. A change is refused if it cannot be recorded.'),
  quarry_fetches_total: counter(
    'Finished downloads, by purpose (gateway, file, base, lazy, unshelve, prefetch, seed) and result: ok, passed (served directly from Glance), failed, failed-early (before the first byte), cancelled.',
    { via, result: ['ok', 'passed', 'failed', 'failed-early', 'cancelled'] },
  ),
  quarry_fetch_seconds: histogram(
    'Duration of downloads, by purpose (such as gateway, file, base, unshelve) and result (such as ok).',
    'via',
    'result',
  ),
  quarry_fetched_bytes_total: counter(
    'Bytes downloaded, by purpose (such as gateway, base, lazy, unshelve) and source (local, peer, seeder, origin). Local bytes are counted when the download finishes.',
    { via, source: ['local', 'peer', 'seeder', 'origin'] },
  ),
  quarry_fetch_missing_bytes: gauge('Bytes that active downloads have yet to receive.'),
  quarry_bad_pieces_total: counter(
    'Streams that ended with a digest mismatch. A peer that repeatedly sends corrupt data is banned.',
  ),
  quarry_fetches_active: gauge('Active image downloads, including those that are waiting for a seeder.'),
  quarry_unavailable_segments: gauge('Segments that active downloads need and that no host has.'),
  quarry_streams: gauge('Active segment streams, by direction: sending, receiving.', 'direction'),
  quarry_received_streams_total: counter(
    'Finished incoming streams, by source (peer, seeder, origin) and outcome: complete, absent (the source was missing chunks), failed (connection failure), corrupt (incorrect data), aborted (replaced or no longer needed).',
    { source: ['peer', 'seeder', 'origin'], outcome: ['complete', 'absent', 'failed', 'corrupt', 'aborted'] },
  ),
  quarry_cache_write_failures_total: counter(
    'Streams from other hosts whose data this host could not write to its cache.',
  ),
  quarry_origin_wait_seconds_total: counter(
    'Time during which at least one read on this host was waiting for the Glance read limit.',
  ),
  quarry_disk_wait_seconds_total: counter('Time that streams have spent writing to disk, summed over all streams.'),
  quarry_seeder_drain_pending_segments: gauge(
    'Segments that other hosts must fetch before this seeder can stop. 0 if the seeder is not stopping.',
  ),
  quarry_sent_bytes_total: counter('Chunk bytes sent to other hosts, by encoding: plain, zstd.', { encoding }),
  quarry_sent_uncompressed_bytes_total: counter('Uncompressed size of the chunks sent to other hosts.'),
  quarry_received_bytes_total: counter('Chunk bytes received from other hosts, by encoding.', { encoding }),
  quarry_received_uncompressed_bytes_total: counter(
    'Uncompressed size of the verified chunks received from other hosts.',
  ),
  quarry_rate_limit_bytes_per_second: gauge(
    "This host's transfer rate limit, by direction: sending, receiving. +Inf if unlimited.",
    'direction',
  ),
  quarry_network_sent_bytes_total: counter(
    'Image data sent, excluding encryption overhead, by connection type: bulk (the data port), libp2p (the control port).',
    { carrier },
  ),
  quarry_network_received_bytes_total: counter(
    'Image data received, by connection type: bulk (the data port), libp2p (the control port).',
    { carrier },
  ),
  quarry_data_problem: gauge(
    '1 for the data transfer problem detected by probing other hosts: receives-nothing, sends-nothing, reaches-no-node, reaches-no-port, port-closed.',
    'problem',
  ),
  quarry_bulk_connections: gauge('Open data port connections, both incoming and outgoing.'),
  quarry_bulk_fallbacks_total: counter(
    'Streams that fell back to the slower control port because the data port was unreachable.',
  ),
  quarry_bulk_refused_connections_total: counter('Connections to the data port that failed to authenticate.'),
  quarry_cross_zone_sent_bytes_total: counter('Chunk bytes sent to hosts in other zones.'),
  quarry_cross_zone_received_bytes_total: counter('Chunk bytes received from hosts in other zones.'),
  quarry_origin_budget_bytes_per_second: gauge('Cluster-wide rate limit on reads from Glance. +Inf if unlimited.'),
  quarry_origin_budget_reads: gauge('Cluster-wide limit on concurrent reads from Glance. +Inf if unlimited.'),
  quarry_origin_budget_granting_ratio: gauge(
    "Fraction of the Glance read limit that this host's tracker can grant, from 0 to 1. 0 if this host uses another host's tracker.",
  ),
  quarry_origin_budget_used_bytes_total: counter(
    'Bytes counted against the Glance read limit: those read from Glance or sent by a seeder.',
  ),
  quarry_origin_egress_bytes_total: counter(
    "Bytes that this host has read from Glance or, on a seeder, sent to nodes. The sum over all hosts is the load on the Glance store's link. Seeders count compressed bytes.",
  ),
  quarry_ingested_images_total: counter('Images that this seeder has attempted to sign, by result.', {
    result: ['ok', 'failed'],
  }),
  quarry_ingested_bytes_total: counter('Total size of the images that this seeder has signed.'),
  quarry_gateway_requests_total: counter(
    'Glance API requests received by the gateway, by route (show, file-get, file-put, delete, public, other) and HTTP status.',
    {
      route: ['show', 'file-get', 'file-put', 'delete', 'public', 'other'],
      status: ['200', '204', '500', '502', '503', '504'],
    },
  ),
  quarry_gateway_request_seconds: histogram('Duration of Glance API requests to the gateway, by route.', 'route'),
  quarry_gateway_served_images_total: counter(
    'Image downloads by Nova, by how they were served: quarry (from chunks), passed (directly from Glance), prepared (as a prepared disk, with no data sent), interrupted.',
    { served },
  ),
  quarry_gateway_first_byte_seconds: histogram('Time to first byte for image downloads through the gateway.', 'served'),
  quarry_gateway_read_problems_total: counter(
    'Image downloads that had a problem, by how they were served (quarry, passed, prepared, interrupted) and by the first error code or the reason for falling back to Glance. The reason SWARM_CACHE_MISS is not a fault.',
    {
      served: ['passed', 'interrupted'],
      reason: [
        'SWARM_CACHE_MISS',
        'SWARM_NOT_SIGNED',
        'SWARM_NO_SOURCE',
        'SWARM_PARTITIONED',
        'IMAGE_STALLED',
        'GATEWAY_GLANCE_UNREACHABLE',
        'no-hash',
        'other',
      ],
    },
  ),
  quarry_gateway_uploads_total: counter(
    "Image uploads through the gateway, by whether Quarry shares the image (seeded, not-seeded) and by Glance's HTTP status.",
    { seeded: ['seeded', 'not-seeded'], status: ['204', '413', ...SERVER_ERRORS] },
  ),
  quarry_gateway_uploaded_bytes_total: counter('Bytes of image data uploaded through the gateway.'),
  quarry_trace_spans_lost_total: counter('Trace spans that the collector (tracing.endpoint) did not accept.'),
  quarry_images_deleted_total: counter(
    'Images deleted from this host, by reason: deleted (cluster-wide), purged, expired (no seeder renewed the lease), swept (no longer in Glance).',
    { reason: ['deleted', 'purged', 'expired', 'swept'] },
  ),
};

export type MetricName = keyof typeof coreMetrics;
