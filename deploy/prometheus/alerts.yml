# Prometheus alerting rules for Quarry. Add this file to `rule_files` in prometheus.yml.
# `severity: page` requires immediate attention, and `severity: ticket` requires attention within a day.
# Each Quarry cluster must be one Prometheus job whose name contains "quarry" (see scrape.yml).
# Every alert is covered by `promtool test rules alerts.test.yml`.
groups:
  - name: quarry-store
    rules:
      - alert: QuarryEgressAboveBudget
        expr: |
          sum by (job) (rate(quarry_origin_egress_bytes_total[2m]))
            > 1.1 * min by (job) (quarry_origin_budget_bytes_per_second)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: Glance store egress in {{ $labels.job }} exceeds the configured limit
          description: "Egress from the Glance store is {{ $value | humanize1024 }}B/s and has been over the limit for five minutes."
          runbook_url: docs/troubleshooting.md#glance-store-traffic-is-too-high
          runbook: |
            1. Run `quarry status` on the seeder and on a few nodes, and check that they all report the same Glance read limit.
            2. If quarry_is_tracker is 1 on several hosts, the cluster is partitioned. See QuarryMultipleTrackers.
            3. To throttle reads immediately, run `quarry limits --origin-rate 1MB/s` on the seeder, or on each node if there is no seeder.

      - alert: QuarryReadAmplificationHigh
        expr: |
          sum by (job) (rate(quarry_tracker_origin_streams_total[15m]))
            / (sum by (job) (rate(quarry_tracker_origin_streams_total[15m])) - sum by (job) (rate(quarry_tracker_repeated_origin_streams_total[15m])))
            > 1.3
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Seeders in {{ $labels.job }} are sending the same data more than once
          description: "Read amplification on the Glance store is {{ $value | humanize }}x. It should be close to 1x."
          runbook_url: docs/troubleshooting.md#glance-store-traffic-is-too-high
          runbook: |
            1. Run `quarry status` on the tracker to see which hosts it has suspended as sources, and why.
            2. If quarry_received_streams_total{outcome="failed"} is increasing, nodes cannot reach each other or are restarting. Open TCP 4747 and 4748 between all hosts, and see QuarryNodeDown.
            3. If quarry_disk_wait_seconds_total is increasing, the nodes' disks are slow or full.
            4. If a node is sending corrupt data, see QuarryCorruptChunks.

      - alert: QuarrySeederDown
        expr: |
          max by (job) (quarry_seeders) == 0
            and max by (job) (max_over_time(quarry_seeders[1d])) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No node in {{ $labels.job }} is connected to a seeder
          description: A node has taken over as the tracker, and nodes are reading directly from Glance within the same limit.
          runbook_url: docs/troubleshooting.md#no-seeder-is-reachable
          runbook: |
            1. Run `systemctl status quarry-seeder` on the seeder host and check the seeder's log.
            2. Run `quarry doctor` on the seeder host and on one node.
            3. If the seeder host is lost, install a seeder on another host using the backup of cluster.key.

      - alert: QuarryUploadsFailing
        expr: sum by (job, instance) (increase(quarry_gateway_uploads_total{status=~"5.."}[15m])) > 0
        labels: { severity: page }
        annotations:
          summary: Snapshot uploads from {{ $labels.instance }} to Glance are failing
          description: "{{ $value | humanize }} uploads failed in the last 15 minutes. Nova does not retry them, so the instances remain on their hosts."
          runbook_url: docs/troubleshooting.md#a-shelve-failed
          runbook: |
            1. Find the "image uploaded" entry in the node's log and check its `status` and `reason` fields.
            2. For GATEWAY_GLANCE_UNREACHABLE, 502 or 503, check Glance and its load balancer. Status 413 or 507 means that the Glance store is full.

      # The next two alerts compare against the 24-hour peak, because a mass unshelve deletes the ready snapshots.
      # The 15-minute range bridges a seeder restart.
      - alert: QuarrySnapshotsNotReady
        expr: |
          max by (job) (sum by (job, instance) (
            last_over_time(quarry_shelved_unready_snapshots{reason=~"no-capacity|no-host|no-group|already-read|seeder-refused|replication-failed"}[15m])
          )) > 0.05 * max by (job) (max_over_time(quarry_shelved_recent_snapshots[1d]))
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: More than 5% of recently shelved snapshots in {{ $labels.job }} cannot become ready
          description: "{{ $value }} snapshots would be read from the Glance store if they were unshelved now."
          runbook_url: docs/troubleshooting.md#snapshots-are-not-ready
          runbook: |
            1. Run `quarry shelved` on a seeder to list the affected snapshots and the fix for each reason.
            2. For no-capacity, raise cache.maxBytes on the compute hosts. quarry_shelved_missing_cache_bytes reports the total shortfall.

      - alert: QuarrySnapshotsStuckUnready
        expr: |
          max by (job) (sum by (job, instance) (
            last_over_time(quarry_shelved_unready_snapshots{reason=~"replicating|hosts-offline"}[15m])
          )) > 0.05 * max by (job) (max_over_time(quarry_shelved_recent_snapshots[1d]))
        for: 8h
        labels: { severity: ticket }
        annotations:
          summary: More than 5% of recently shelved snapshots in {{ $labels.job }} have been waiting for replication or offline hosts for eight hours
          description: "{{ $value }} snapshots would be read from the Glance store if they were unshelved now."
          runbook_url: docs/troubleshooting.md#snapshots-are-not-ready
          runbook: |
            1. Run `quarry shelved` on a seeder. For hosts-offline, see QuarryHostAbsent.
            2. For replicating, check progress with `quarry pin`, and run `quarry watch` to see whether the seeder is paused or waiting for watch.hours.
            3. After Quarry is first installed, the seeder reads the snapshots that no host holds, which can take days. To speed this up, raise watch.bytesPerSecond.

  - name: quarry-nodes
    rules:
      - alert: QuarryNodeDown
        expr: up{job=~".*quarry.*"} == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quarry on {{ $labels.instance }} is not responding
          description: While the node is down, Nova on this host reads images directly from Glance (see "When Quarry is down" in docs/reference/openstack.md).
          runbook_url: docs/troubleshooting.md#a-host-is-offline-or-in-passthrough-mode
          runbook: |
            1. Run `systemctl status quarry-node`. The last log line reports the cause.
            2. If `quarry status` on the host shows a running node, only the metrics port is unreachable.

      # The 2-minute range in the next two alerts bridges a seeder restart, and the brief reconnects of a crash-looping node.
      - alert: QuarryHostAbsent
        expr: max by (job, host) (max_over_time(quarry_host_absent[2m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.host }} is absent from {{ $labels.job }}"
          description: Quarry on this host is stopped, has failed, or cannot reach a seeder, so the host cannot download images from the cluster.
          runbook_url: docs/troubleshooting.md#a-host-is-offline-or-in-passthrough-mode
          runbook: |
            1. Run `quarry status` on the host. If many hosts are absent, review the most recent change to their configuration and see QuarryMultipleTrackers.
            2. If the host will not return, run `quarry hosts remove HOST` on a seeder.
            3. If the host was reinstalled, run `quarry hosts approve HOST` on a seeder. This revokes its old certificate.

      - alert: QuarryHostInPassthrough
        expr: max by (job, host) (max_over_time(quarry_host_passthrough[2m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.host }} is in passthrough mode and only forwards Nova's requests to Glance"
          description: The node is connected, but Nova on this host reads images directly from Glance.
          runbook_url: docs/troubleshooting.md#a-host-is-offline-or-in-passthrough-mode
          runbook: |
            1. Run `quarry status` on the host to see the cause.
            2. If quarry_host_passthrough reports the reason `cache`, fix the disk that holds node.dataDirectory.
            3. If the reason is `gateway`, check gateway.glance and search the quarry-node log for crashes.

      # Covers every problem in `quarry status` on a seeder, except for those that have their own alert and a busy Glance.
      - alert: QuarryHostProblem
        expr: |
          max by (job, host, cause, fix) (
            max_over_time(quarry_host_problem{cause!~"offline|passthrough|cache|shelved|versions|glance-slow"}[2m])
          ) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.host }} has a problem: {{ $labels.cause }}"
          description: "{{ $labels.fix }}"
          runbook_url: docs/troubleshooting.md#a-host-has-a-problem
          runbook: |
            1. Run `quarry status` on a seeder to see the details, and all hosts that have the same problem.
            2. Apply the fix, then run `quarry doctor` on the host to confirm it.

      - alert: QuarrySlowUnshelves
        expr: |
          sum by (job, instance, cause) (
            increase(quarry_slow_unshelves_total{cause!~"not-cached|snapshot|base-image|turned-off|nova-settings|nova-token"}[30m])
          ) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Unshelves on {{ $labels.instance }} should have been fast and were not: {{ $labels.cause }}"
          description: "{{ $value | humanize }} unshelves were slow in the last 30 minutes. The instances have the correct disks."
          runbook_url: docs/troubleshooting.md#an-unshelve-was-slow
          runbook: |
            1. Run `quarry explain` on the host to see the reason and the fix for each slow unshelve.
            2. Run `quarry status` on a seeder to see whether the cause persists.

      - alert: QuarryNovaRejectsFiles
        expr: quarry_nova_rejects_files > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Nova on {{ $labels.instance }} rejects the files that Quarry prepares
          description: Two actions have failed. The host now prepares no disks or base files, so its unshelves are slower.
          runbook_url: docs/reference/openstack.md#if-nova-rejects-quarrys-files
          runbook: |
            1. `quarry doctor` on the host lists the images. Search nova-compute's log for them to find the reason.
            2. If Nova was upgraded, upgrade Quarry too.
            3. Restart nova-compute, after which Quarry prepares files again.

      - alert: QuarryNodeWithoutPeers
        expr: quarry_members == 1 and on (job) (count by (job) (quarry_info) > 1)
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is not connected to any peers"
          description: This host reads all of its images from Glance.
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. Run `quarry doctor` on the host to check the ports, the key and the addresses of other hosts.
            2. Open TCP 4747 and 4748 between all hosts, in both directions.

      - alert: QuarryMultipleTrackers
        expr: sum by (job) (quarry_is_tracker) > 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Hosts in {{ $labels.job }} are using different trackers
          description: "The cluster is split into {{ $value }} partitions, each of which reads images from Glance separately."
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. Use `quarry status` to see which tracker each host uses, then run `quarry doctor` on the hosts that cannot reach the seeders.
            2. Check that every host has a seeder's address in network.bootstrap, which `quarry join` sets.

      - alert: QuarryFallbackToGlance
        expr: |
          sum by (job) (increase(quarry_gateway_read_problems_total{served="passed",reason!="SWARM_CACHE_MISS"}[15m]))
            > 0.2 * sum by (job) (increase(quarry_gateway_served_images_total[15m]))
            and sum by (job) (increase(quarry_gateway_served_images_total[15m])) > 5
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Many Nova downloads in {{ $labels.job }} are falling back to Glance
          description: "{{ $value | humanize }} images were served by Glance instead of Quarry in the last 15 minutes."
          runbook_url: docs/troubleshooting.md#nova-downloads-images-directly-from-glance
          runbook: |
            1. Check the `reason` label of quarry_gateway_read_problems_total{served="passed"} for the cause. SWARM_CACHE_MISS is normal, and this alert ignores it.
            2. SWARM_NOT_SIGNED: no seeder has signed the image. `quarry status` on the node shows why.
            3. no-hash: Glance has no os_hash_value for these images.
            4. Other SWARM_... or IMAGE_...: no reachable host has the image. See QuarryNodeWithoutPeers and QuarrySegmentsMissing.

      - alert: QuarryDownloadsInterrupted
        expr: sum by (job, instance) (increase(quarry_fetches_total{via="gateway",result="failed"}[15m])) > 0
        labels: { severity: page }
        annotations:
          summary: Nova downloads were interrupted on {{ $labels.instance }}
          description: "{{ $value | humanize }} downloads were interrupted in the last 15 minutes. Nova does not retry a download, so the affected instances are in the ERROR state."
          runbook_url: docs/troubleshooting.md#nova-logs-corrupt-image-download
          runbook: |
            1. Find the "image served" entry with `"served":"interrupted"` in the node's log. It includes the image, Nova's request ID and the `reason`.
            2. IMAGE_STALLED: neither Quarry nor Glance sent data. GATEWAY_CONTENT_MISMATCH: the data does not match the hash in Glance.
            3. Fix the cause, then run `openstack server unshelve` or `rebuild`.

      - alert: QuarryFetchesFailing
        expr: |
          sum by (job) (increase(quarry_fetches_total{via=~"gateway|file|base|lazy|unshelve",result="failed"}[15m]))
            > 0.05 * sum by (job) (increase(quarry_fetches_total{via=~"gateway|file|base|lazy|unshelve"}[15m]))
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: More than 5% of downloads in {{ $labels.job }} are failing
          description: "{{ $value | humanize }} downloads failed in the last 15 minutes."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. Open the console, which lists failed downloads across all hosts.
            2. Run `quarry explain IMAGE@HOST` for one of the failed downloads to see its error.

      - alert: QuarryGuestReadsFailing
        expr: quarry_lazy_failed_reader > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A guest on {{ $labels.instance }} has I/O errors on a lazy file
          description: Reads by {{ $labels.reader }} have failed, or the FUSE server that serves them is not running.
          runbook_url: docs/troubleshooting.md#a-guest-has-io-errors
          runbook: |
            1. Run `quarry status` on the host, and check `journalctl -u quarry-fuse` for the cause.
            2. Start whichever service is down: `quarry-fuse`, `quarry-node` or a seeder.
            3. Hard-reboot the instance so that it checks its file systems. This also clears the alert.

      - alert: QuarryFetchStalled
        expr: quarry_fetch_missing_bytes > 0 and changes(quarry_fetch_missing_bytes[5m]) == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A download on {{ $labels.instance }} has stalled
          description: "{{ $value | humanize1024 }}B remain to be downloaded, and no data has arrived for five minutes."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. If quarry_unavailable_segments is above 0, see QuarrySegmentsMissing.
            2. If quarry_origin_wait_seconds_total is increasing, the Glance read limit is saturated. Run `quarry limits` to see the limit.
            3. If quarry_disk_wait_seconds_total is increasing, this host's disk is too slow.
            4. The download fails automatically after limits.giveUpMs without progress.

      - alert: QuarrySegmentsMissing
        expr: quarry_unavailable_segments > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} needs data that no other host has"
          description: "{{ $value }} segments are unavailable from both peers and Glance."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. Check whether the only host that holds the snapshot is down (see QuarryNodeDown), and whether the seeder that signed the snapshot is running.
            2. Check that Glance is responding (quarry_received_streams_total{source="origin"}) and that the image still exists there.

      - alert: QuarryFetchesSlow
        expr: |
          histogram_quantile(0.95, sum by (job, le) (
            rate(quarry_fetch_seconds_bucket{via=~"gateway|file|base|unshelve",result="ok"}[15m])
          )) > 600
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: 5% of downloads in {{ $labels.job }} take more than ten minutes
          description: "The 95th percentile download time is {{ $value | humanizeDuration }}."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. Run `quarry explain` to see what a download was waiting for.
            2. Check the dashboard to see whether the Glance read limit is saturated or nodes are waiting for their disks.

      - alert: QuarryBulkPortClosed
        expr: sum by (job, instance) (increase(quarry_bulk_fallbacks_total[15m])) > 10
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot reach the data port of other hosts"
          description: Downloads fall back to the control port, which is slower and uses several times as much CPU time.
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. Open TCP 4748 (network.bulkListen) between all hosts, in both directions.
            2. Run `quarry doctor` on this host to list the hosts that it cannot reach.

  - name: quarry-health
    rules:
      - alert: QuarryPeerTransfersFailing
        expr: quarry_data_problem > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Data transfers between {{ $labels.instance }} and other hosts are failing: {{ $labels.problem }}"
          description: The host is a member of the cluster, but its probe transfers fail with every peer that it tries.
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. Run `quarry doctor` on the host to see the reason.
            2. The problems receives-nothing and sends-nothing mean that large packets are being dropped. Compare the MTU of the hosts and the switches.
            3. For other problems, open TCP 4747 and 4748 between all hosts, in both directions.

      - alert: QuarryWatchStalled
        expr: |
          quarry_watch_suspended_deletions > 0
            or (increase(quarry_watch_polls_total{result="failed"}[15m]) > 0
              unless on (job, instance) increase(quarry_watch_polls_total{result="ok"}[15m]) > 0)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: The seeder on {{ $labels.instance }} is out of sync with Glance
          description: The seeder cannot list Glance's images, or it is retaining many images that Glance no longer lists.
          runbook_url: docs/troubleshooting.md#the-seeder-is-out-of-sync-with-glance
          runbook: |
            1. Run `quarry watch` on the seeder to see the error or the number of suspended deletions.
            2. If the images really were deleted from Glance, run `quarry watch confirm`.

      - alert: QuarryCorruptChunks
        expr: increase(quarry_bad_pieces_total[1h]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} received corrupt data from another host"
          description: Quarry discarded the data and banned the sender, so no image was corrupted. However, a host in the cluster has a faulty disk, faulty memory or modified software.
          runbook_url: docs/troubleshooting.md#a-host-is-banned
          runbook: |
            1. Run `quarry ban` on this node to list the banned hosts and the reason for each ban.
            2. On the banned host, run `quarry doctor --verify` and check its disk and memory.
            3. Once the host is fixed, run `quarry ban HOST --remove --cluster` on a seeder.

      - alert: QuarryPeerBanned
        expr: delta(quarry_banned_peers[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has banned another host"
          description: Either an operator banned the host, or the host sent corrupt data or invalid messages.
          runbook_url: docs/troubleshooting.md#a-host-is-banned
          runbook: |
            1. Run `quarry ban` on this node to list each ban with its time and reason. `quarry audit` shows whether an operator issued the ban.
            2. For corrupt data, see QuarryCorruptChunks. For invalid messages, compare the hosts' versions (quarry_info).
            3. Once the host is fixed, run `quarry ban HOST --remove --cluster` on a seeder.

      - alert: QuarryCacheOverBudget
        expr: quarry_cache_stored_bytes > 1.02 * quarry_cache_max_bytes
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: The cache on {{ $labels.instance }} exceeds its size limit
          description: "The cache holds {{ $value | humanize1024 }}B. The remaining data cannot be evicted because it is pinned or in use."
          runbook_url: docs/troubleshooting.md#the-cache-disk-is-full-or-failing
          runbook: |
            1. `quarry pin` lists pinned images, and `quarry pin IMAGE --remove` unpins one. `quarry status` lists lazy files.
            2. Lower pins.maxBytes, or raise cache.maxBytes.

      - alert: QuarryDiskFull
        expr: |
          quarry_cache_free_bytes < 0.03 * quarry_cache_filesystem_bytes
            or quarry_cache_free_bytes < 1073741824
        for: 5m
        labels: { severity: page }
        annotations:
          summary: The cache disk on {{ $labels.instance }} is full
          description: "{{ $value | humanize1024 }}B are free. Instances on the same file system are at risk of running out of space."
          runbook_url: docs/troubleshooting.md#the-cache-disk-is-full-or-failing
          runbook: |
            1. Run `quarry gc --max 20GiB` to evict the least recently used images immediately.
            2. Then lower cache.maxBytes, or enlarge the file system.

      - alert: QuarryCacheCannotWrite
        expr: sum by (job, instance) (increase(quarry_cache_write_failures_total[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot write received data to its cache"
          description: "{{ $value | humanize }} incoming streams could not be written in the last ten minutes."
          runbook_url: docs/troubleshooting.md#the-cache-disk-is-full-or-failing
          runbook: |
            1. Check the log for the system error, such as ENOSPC, EIO or EROFS, then run `dmesg` and `quarry doctor`.
            2. If the file system was temporarily read-only, restart the daemon.

      - alert: QuarryClockSkew
        expr: abs(quarry_time_seconds - timestamp(quarry_time_seconds)) > 5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The clock on {{ $labels.instance }} is out of sync
          description: The host's clock differs from the Prometheus server's by {{ $value | humanizeDuration }}.
          runbook_url: docs/troubleshooting.md#a-hosts-clock-is-out-of-sync
          runbook: |
            1. Start chrony or systemd-timesyncd. `chronyc tracking` shows the offset.
            2. Clock skew can cause a host to retain a public image that was deleted shortly after it was published.
            3. If this alert fires for all hosts, the Prometheus server's clock is wrong.

      - alert: QuarryEventLoopLag
        expr: quarry_event_loop_lag_seconds > 2
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quarry's event loop on {{ $labels.instance }} is blocked
          description: The daemon was unresponsive for {{ $value | humanizeDuration }}. Other hosts may treat it as offline.
          runbook_url: docs/troubleshooting.md#the-daemon-restarts-or-hangs
          runbook: |
            1. Run `quarry doctor`, and check whether the host is short of CPU or is swapping.
            2. If the CPUs are idle, report a bug and attach the log.

      - alert: QuarryFileDescriptorsLow
        expr: process_open_fds{job=~".*quarry.*"} > 0.8 * process_max_fds{job=~".*quarry.*"}
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quarry on {{ $labels.instance }} is running out of file descriptors
          description: "{{ $value }} file descriptors are open."
          runbook_url: docs/troubleshooting.md#the-daemon-restarts-or-hangs
          runbook: |
            1. Set `LimitNOFILE=65536` in the systemd unit, as the units in deploy/systemd do, and restart the service.

      - alert: QuarryRestarts
        expr: changes(process_start_time_seconds{job=~".*quarry.*"}[1h]) > 3
        labels: { severity: ticket }
        annotations:
          summary: Quarry on {{ $labels.instance }} is restarting repeatedly
          description: "The daemon restarted {{ $value }} times in the last hour."
          runbook_url: docs/troubleshooting.md#the-daemon-restarts-or-hangs
          runbook: |
            1. Check the last log lines before each restart.
            2. Use `coredumpctl` and `dmesg` to check whether the daemon ran out of memory.

      - alert: QuarryVersionMismatch
        expr: count by (job) (count by (job, version) (quarry_info)) > 1
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} has been running mixed Quarry versions for hours"
          description: "{{ $value }} versions are running. They are compatible, but an upgrade may have been left incomplete."
          runbook_url: docs/troubleshooting.md#hosts-run-different-versions
          runbook: |
            1. Query quarry_info to see which version each host runs.
