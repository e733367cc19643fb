/** A metric declaration. Names follow the Prometheus conventions: `_bytes`, `_seconds`, and `_total` for counters. */
export interface MetricSpec {
  readonly type: 'counter' | 'gauge' | 'histogram';
  readonly help: string;
  readonly labels: readonly string[];
}

export type MetricTable = Readonly<Record<string, MetricSpec>>;

export const gauge = (help: string, ...labels: string[]): MetricSpec => ({ type: 'gauge', help, labels });
export const counter = (help: string, ...labels: string[]): MetricSpec => ({ type: 'counter', help, labels });
export const histogram = (help: string, ...labels: string[]): MetricSpec => ({ type: 'histogram', help, labels });

/** The core metrics. Each feature declares its own metrics separately. */
export const coreMetrics = {
  quarry_info: gauge(
    'Always 1. The labels are the version, the role (node, seeder), the zone, the hash library and the version of Node.js.',
    'version',
    'role',
    'zone',
    'digest',
    'node_version',
  ),
  process_resident_memory_bytes: gauge('Resident memory of the daemon.'),
  process_cpu_seconds_total: counter('Processor time of the daemon, user and system.'),
  process_start_time_seconds: gauge('Start time of the daemon, in Unix seconds.'),
  process_open_fds: gauge('Open file descriptors.'),
  process_max_fds: gauge('Maximum number of open file descriptors. +Inf without a limit.'),
  quarry_heap_used_bytes: gauge('JavaScript heap in use. It does not include the transfer thread.'),
  quarry_event_loop_busy_seconds_total: counter(
    'Time in which the event loop was busy. Its rate is the load of the main thread, from 0 to 1.',
  ),
  quarry_event_loop_lag_seconds: gauge(
    'Longest delay of the event loop in the last 30 to 60 s. During a delay the daemon answers no requests.',
  ),
  quarry_time_seconds: gauge(
    'Clock of this host, in Unix seconds. Compare it with the clock of Prometheus to find clock skew.',
  ),
  quarry_cache_present_bytes: gauge('Size of the chunks in the cache.'),
  quarry_cache_stored_bytes: gauge(
    'Size of the chunks that count for cache.maxBytes: without those in the base files of Nova.',
  ),
  quarry_cache_max_bytes: gauge('Limit for quarry_cache_stored_bytes (cache.maxBytes).'),
  quarry_cache_packs: gauge('Packs in the cache.'),
  quarry_cache_pinned_packs: gauge('Packs that are pinned. They are evicted last, or never.'),
  quarry_cache_free_bytes: gauge('Free space for the daemon on the file system of the cache.'),
  quarry_cache_filesystem_bytes: gauge('Size of that file system.'),
  quarry_cache_evicted_bytes_total: counter('Evicted bytes, as stored on the disk.'),
  quarry_members: gauge('Hosts in the cluster, including this one.'),
  quarry_seeders: gauge('Seeders in the cluster, including this one.'),
  quarry_host_absent: gauge('On a seeder: 1 for each host that belongs to the cluster but is not connected.', 'host'),
  quarry_host_passthrough: gauge(
    "On a seeder: 1 for each connected host that only passes Nova's requests on to Glance, by reason: gateway (the node does not serve Nova), cache (its disk fails).",
    'host',
    'reason',
  ),
  quarry_is_tracker: gauge('1 if this host uses its own tracker, otherwise 0. A cluster that is not split has one.'),
  quarry_tracker_streams: gauge('Running streams that the tracker of this host has assigned.'),
  quarry_tracker_waiting_segments: gauge('Segments that hosts need, and for which this tracker has no free source.'),
  quarry_tracker_suspended_hosts: gauge('Hosts that this tracker does not use as sources for now.'),
  quarry_tracker_origin_streams_total: counter('Streams from a seeder or Glance that this tracker has assigned.'),
  quarry_tracker_repeated_origin_streams_total: counter(
    'Those of these streams whose segment had left the store before. All ÷ (all − repeated) is the number of copies that leave it.',
  ),
  quarry_tracker_origin_reads: gauge('Running reads from Glance that this tracker has allowed.'),
  quarry_banned_peers: gauge('Banned hosts.'),
  quarry_paused: gauge('1 if an operator paused reads from Glance, otherwise 0.'),
  quarry_lazy_incomplete_files: gauge('Lazy files that are not complete. Their instances depend on the cluster.'),
  quarry_lazy_failed_reader: gauge(
    '1 for each instance or program that has had an I/O error on a lazy file, or has lost its server.',
    'reader',
  ),
  quarry_lazy_read_wait_seconds_total: counter('Time for which reads of lazy files have waited for other hosts.'),
  quarry_pins: gauge('Pins on this host, by owner: operator, prefetch, shelve, lazy.', 'owner'),
  quarry_incomplete_pins: gauge('Pins on this host whose download runs or has failed, by owner.', 'owner'),
  quarry_shelved_snapshots: gauge('Snapshots of shelved instances that this seeder knows.'),
  quarry_shelved_ready_snapshots: gauge('Shelved snapshots whose chunks are all on connected compute hosts.'),
  quarry_shelved_store_bytes: gauge('Bytes that would leave the store if all shelved instances were unshelved now.'),
  quarry_shelved_recent_snapshots: gauge('Shelved snapshots that are at most `pins.recentMs` old.'),
  quarry_shelved_ready_recent_snapshots: gauge('Shelved snapshots that are recent and ready.'),
  quarry_shelved_unready_snapshots: gauge(
    'Shelved snapshots that are not ready, by reason: replicating, no-capacity, no-host, no-group, replication-off, hosts-offline, already-read, seeder-refused, replication-failed, and old for all that are not recent.',
    'reason',
  ),
  quarry_shelved_missing_cache_bytes: gauge('Cache that the hosts lack in all for one copy of each recent snapshot.'),
  quarry_shelved_background_read_bytes_total: counter(
    'Bytes of shelved snapshots that this seeder has read from the store while no download waited for them.',
  ),
  quarry_shelved_count_is_exact: gauge(
    '0 if this seeder may not know all shelved snapshots, or if no host has one of their private base images.',
  ),
  quarry_draining: gauge('1 if an operator drains this host, otherwise 0. It then takes no new images.'),
  quarry_log_lines_dropped_total: counter('Log lines that were dropped because their reader was too slow or had left.'),
  quarry_audit_failures_total: counter(
    'Failed writes to the audit log. Changes are refused if they cannot be recorded.',
  ),
  quarry_fetches_total: counter(
    'Ended downloads by purpose (gateway, file, base, lazy, unshelve, prefetch, seed) and result (ok, passed: directly from Glance, failed, failed-early: before the first byte, cancelled).',
    'via',
    'result',
  ),
  quarry_fetch_seconds: histogram(
    'Duration of downloads, by purpose (such as gateway, file, base, unshelve) and result (such as ok).',
    'via',
    'result',
  ),
  quarry_fetched_bytes_total: counter(
    'Bytes of downloads, by purpose (such as gateway, base, lazy, unshelve) and source (local, peer, seeder, origin). Local bytes count at the end.',
    'via',
    'source',
  ),
  quarry_fetch_missing_bytes: gauge('Bytes that running downloads still lack.'),
  quarry_bad_pieces_total: counter('Streams that ended with a wrong digest. A sender that repeats it is banned.'),
  quarry_fetches_active: gauge('Running image downloads.'),
  quarry_unavailable_segments: gauge('Segments that running downloads need and that no host has.'),
  quarry_streams: gauge('Running streams of segments, by direction: sending, receiving.', 'direction'),
  quarry_received_streams_total: counter(
    'Streams to this host that have ended, by source (peer, seeder, origin) and outcome: complete, absent (the source lacks chunks), failed (no connection), corrupt (wrong data), aborted (replaced, or no longer needed).',
    'source',
    'outcome',
  ),
  quarry_cache_write_failures_total: counter('Streams from other hosts whose data this host could not write.'),
  quarry_origin_wait_seconds_total: counter(
    'Time in which at least one read of this host waited for the limit on reads from Glance.',
  ),
  quarry_disk_wait_seconds_total: counter('Time that streams spent on writing to the disk, summed over all streams.'),
  quarry_seeder_drain_pending_segments: gauge(
    'Segments that other hosts must copy before this seeder stops. 0 if it is not stopping.',
  ),
  quarry_sent_bytes_total: counter(
    'Bytes of chunks that were sent to other hosts, by encoding: plain, zstd.',
    'encoding',
  ),
  quarry_sent_uncompressed_bytes_total: counter('Uncompressed size of the chunks that were sent to other hosts.'),
  quarry_received_bytes_total: counter('Bytes of chunks that were received from other hosts, by encoding.', 'encoding'),
  quarry_received_uncompressed_bytes_total: counter('Uncompressed size of the correct ones among these chunks.'),
  quarry_rate_limit_bytes_per_second: gauge(
    'Limit of this host, by direction: sending, receiving. +Inf without a limit.',
    'direction',
  ),
  quarry_network_sent_bytes_total: counter(
    'Sent image data, by connection: bulk (the data port), libp2p (the control port). Without encryption.',
    'carrier',
  ),
  quarry_network_received_bytes_total: counter('Received image data, by connection: bulk, libp2p.', 'carrier'),
  quarry_data_problem: gauge(
    '1 for the problem that probes with other hosts show: receives-nothing, sends-nothing, reaches-no-node, reaches-no-port, port-closed.',
    'problem',
  ),
  quarry_bulk_connections: gauge('Open connections of the data port, in both directions.'),
  quarry_bulk_fallbacks_total: counter(
    'Streams that used the slower control port because the data port was not reachable.',
  ),
  quarry_bulk_refused_connections_total: counter('Connections to the data port that failed to authenticate.'),
  quarry_cross_zone_sent_bytes_total: counter('Bytes of chunks that were sent to hosts in other zones.'),
  quarry_cross_zone_received_bytes_total: counter('Bytes of chunks that were received from hosts in other zones.'),
  quarry_origin_budget_bytes_per_second: gauge(
    'Limit on reads from Glance for the whole cluster, in bytes per second. +Inf without a limit.',
  ),
  quarry_origin_budget_reads: gauge(
    'Maximum number of simultaneous reads from Glance in the whole cluster. +Inf without a limit.',
  ),
  quarry_origin_budget_granting_ratio: gauge(
    'Part of the limit that the tracker of this host may grant, from 0 to 1. 0 if this host uses another tracker.',
  ),
  quarry_origin_budget_used_bytes_total: counter(
    'Bytes that count against the limit: read from Glance, or sent by a seeder.',
  ),
  quarry_origin_egress_bytes_total: counter(
    'Bytes that this host read from Glance or, on a seeder, sent to nodes. The sum over all hosts is the load on the link of the store. Seeders count after compression.',
  ),
  quarry_ingested_images_total: counter('Images that this seeder tried to sign, by result.', 'result'),
  quarry_ingested_bytes_total: counter('Size of the signed images.'),
  quarry_gateway_requests_total: counter(
    'Requests to the Glance API for Nova, by route (show, file-get, file-put, delete, public, other) and status.',
    'route',
    'status',
  ),
  quarry_gateway_request_seconds: histogram('Duration of these requests.', 'route'),
  quarry_gateway_served_images_total: counter(
    'Image reads by Nova, by source: quarry (from chunks), passed (directly from Glance), prepared (no data, because the disk of the instance was ready), cut (interrupted).',
    'served',
  ),
  quarry_gateway_first_byte_seconds: histogram('Time from a request for an image to its first byte.', 'served'),
  quarry_gateway_read_problems_total: counter(
    'Image reads with a problem, by source and by the first error code or the reason why Glance had to answer.',
    'served',
    'reason',
  ),
  quarry_gateway_uploads_total: counter(
    'Uploads of images, by whether Quarry shares them (seeded, not-seeded) and by the HTTP status of Glance.',
    'seeded',
    'status',
  ),
  quarry_gateway_uploaded_bytes_total: counter('Bytes of these uploads.'),
  quarry_trace_spans_lost_total: counter('Trace spans that the collector (tracing.endpoint) did not accept.'),
  quarry_images_deleted_total: counter(
    'Images that were deleted here, by reason: deleted (in the cluster), purged, expired (no seeder has renewed the lease), swept (no longer in Glance).',
    'reason',
  ),
};

export type MetricName = keyof typeof coreMetrics;
