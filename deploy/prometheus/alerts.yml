# Alerts for Quarry. List this file in `rule_files` of prometheus.yml. `severity: page` needs a person now, `ticket` within a day.
# One Prometheus job is one Quarry cluster (scrape.yml), and its name contains "quarry". alerts.test.yml tests each of them: `promtool test rules alerts.test.yml`.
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
          summary: More data leaves the store than {{ $labels.job }} may read
          description: "{{ $value | humanize1024 }}B/s crossed the link of the store for five minutes."
          runbook_url: docs/troubleshooting.md#too-much-leaves-the-store
          runbook: |
            1. Run `quarry status` on the seeder and on some nodes. All must show the same limit for Glance.
            2. If quarry_is_tracker is 1 on several hosts, the cluster is split. See QuarryMultipleTrackers.
            3. To stop it now, run `quarry limits --origin-rate 1MB/s` on the seeder, or on each node if there is no seeder.

      - alert: QuarryReadAmplificationHigh
        expr: |
          sum by (job) (rate(quarry_tracker_origin_streams_total[15m]))
            / (sum by (job) (rate(quarry_tracker_origin_streams_total[15m])) - sum by (job) (rate(quarry_tracker_repeated_origin_streams_total[15m])))
            > 1.3
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Seeders of {{ $labels.job }} send the same data more than once
          description: "{{ $value | humanize }} copies leave the store. It should be about one."
          runbook_url: docs/troubleshooting.md#too-much-leaves-the-store
          runbook: |
            1. `quarry status` on the tracker lists the hosts that it does not use as sources, and why.
            2. If quarry_received_streams_total{outcome="failed"} grows, nodes cannot reach each other, or they restart. Open TCP 4747 and 4748 between all hosts, and see QuarryNodeDown.
            3. If quarry_disk_wait_seconds_total grows, the disks of nodes are slow or full.
            4. If a node sends wrong data, see QuarryCorruptChunks.

      - alert: QuarrySeederDown
        expr: |
          max by (job) (quarry_seeders) == 0
            and max by (job) (max_over_time(quarry_seeders[1d])) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No node of {{ $labels.job }} is connected to a seeder
          description: A node is the tracker, and nodes read from Glance themselves, within the same limit.
          runbook_url: docs/troubleshooting.md#no-seeder-answers
          runbook: |
            1. Run `systemctl status quarry-seeder` on the host of the seeder, and read its log.
            2. Run `quarry doctor` there and on one node.
            3. If the host is lost, install a seeder on another host, with the backup of cluster.key.

      - alert: QuarryUploadsFailing
        expr: sum by (job) (increase(quarry_gateway_uploads_total{status=~"5.."}[15m])) > 0
        labels: { severity: page }
        annotations:
          summary: Snapshots cannot be uploaded to Glance
          description: "{{ $value | humanize }} uploads failed within 15 minutes in {{ $labels.job }}. Nova does not repeat them. The instances stay where they are."
          runbook_url: docs/troubleshooting.md#a-shelve-has-failed
          runbook: |
            1. The log of the node has a line "image uploaded" with `status` and `reason`.
            2. GATEWAY_GLANCE_UNREACHABLE, 502 or 503: check Glance and its load balancer. 413 or 507: the store of Glance is full.

      # The next two alerts compare with the peak of the day, because unshelves delete the ready snapshots each morning.
      # The short range covers a restart of the seeder.
      - alert: QuarrySnapshotsNotReady
        expr: |
          max by (job) (sum by (job, instance) (
            last_over_time(quarry_shelved_unready_snapshots{reason=~"no-capacity|no-host|no-group|already-read|seeder-refused|replication-failed"}[15m])
          )) > 0.05 * max by (job) (max_over_time(quarry_shelved_recent_snapshots[1d]))
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: More than 5 % of the recent shelved snapshots in {{ $labels.job }} cannot become ready
          description: "{{ $value }} unshelves would read from the store."
          runbook_url: docs/troubleshooting.md#snapshots-are-not-ready
          runbook: |
            1. Run `quarry shelved` on a seeder. It lists the snapshots, and the remedy for each reason.
            2. For no-capacity, raise cache.maxBytes on the compute hosts. quarry_shelved_missing_cache_bytes is what they lack in all.

      - alert: QuarrySnapshotsStuckUnready
        expr: |
          max by (job) (sum by (job, instance) (
            last_over_time(quarry_shelved_unready_snapshots{reason=~"replicating|hosts-offline"}[15m])
          )) > 0.05 * max by (job) (max_over_time(quarry_shelved_recent_snapshots[1d]))
        for: 8h
        labels: { severity: ticket }
        annotations:
          summary: More than 5 % of the recent shelved snapshots in {{ $labels.job }} have waited for copies or hosts for eight hours
          description: "{{ $value }} unshelves would read from the store."
          runbook_url: docs/troubleshooting.md#snapshots-are-not-ready
          runbook: |
            1. Run `quarry shelved` on a seeder. For hosts-offline, see QuarryHostAbsent.
            2. For replicating, `quarry pin` shows the progress. `quarry watch` shows whether the seeder is paused, or waits for watch.hours.
            3. After the installation, the seeder reads the snapshots that no host has. That can take days. To speed it up, raise watch.bytesPerSecond.

  - name: quarry-nodes
    rules:
      - alert: QuarryNodeDown
        expr: up{job=~".*quarry.*"} == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quarry on {{ $labels.instance }} does not answer
          description: While the node is down, Nova on this host reads its images from Glance ("When Quarry is down" in docs/reference/openstack.md).
          runbook_url: docs/troubleshooting.md#a-host-is-absent-or-only-passes-requests-on
          runbook: |
            1. Run `systemctl status quarry-node`. The last line of the log names the problem.
            2. If `quarry status` on the host shows a running node, only the port for metrics is closed.

      # The range in the next two alerts covers a restart of the seeder, and a node that connects between its crashes.
      - alert: QuarryHostAbsent
        expr: max by (job, host) (max_over_time(quarry_host_absent[2m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.host }} is absent from {{ $labels.job }}"
          description: Quarry on this host is stopped, has failed, or cannot reach a seeder. The host gets no images from the cluster.
          runbook_url: docs/troubleshooting.md#a-host-is-absent-or-only-passes-requests-on
          runbook: |
            1. Run `quarry status` on the host. If many hosts are absent, check the last change of their settings, and see QuarryMultipleTrackers.
            2. If the host will not return, run `quarry hosts remove HOST` on a seeder.
            3. If the host was reinstalled, run `quarry hosts approve HOST` on a seeder. That ends its old certificate.

      - alert: QuarryHostInPassthrough
        expr: max by (job, host) (max_over_time(quarry_host_passthrough[2m])) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.host }} only passes Nova's requests on to Glance"
          description: The node is connected, but Nova on this host reads its images from Glance.
          runbook_url: docs/troubleshooting.md#a-host-is-absent-or-only-passes-requests-on
          runbook: |
            1. Run `quarry status` on the host. It shows the cause.
            2. If quarry_host_passthrough has the reason `cache`, repair the disk of node.dataDirectory.
            3. If the reason is `gateway`, check gateway.glance, and search the log of quarry-node for crashes.

      - alert: QuarryNodeWithoutPeers
        expr: quarry_members == 1 and on (job) (count by (job) (quarry_info) > 1)
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is connected to no other node"
          description: All images of this host come from Glance.
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. Run `quarry doctor` on the host. It checks the ports, the key and the addresses of other hosts.
            2. Open TCP 4747 and 4748 between all hosts, in both directions.

      - alert: QuarryMultipleTrackers
        expr: sum by (job) (quarry_is_tracker) > 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Hosts of {{ $labels.job }} use different trackers
          description: "The cluster is split into {{ $value }} parts. Each part reads its own copy of an image from Glance."
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. `quarry status` names the tracker of a host. Which hosts cannot reach the seeders? Run `quarry doctor` there.
            2. All hosts need the address of a seeder in network.bootstrap. `quarry join` writes it.

      - alert: QuarryFallbackToGlance
        expr: |
          sum by (job) (increase(quarry_gateway_served_images_total{served="passed"}[15m]))
            > 0.2 * sum by (job) (increase(quarry_gateway_served_images_total[15m]))
            and sum by (job) (increase(quarry_gateway_served_images_total[15m])) > 5
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Nova of {{ $labels.job }} gets many images from Glance instead of Quarry
          description: "{{ $value | humanize }} images came from Glance within 15 minutes."
          runbook_url: docs/troubleshooting.md#nova-gets-its-images-from-glance
          runbook: |
            1. The label `reason` of quarry_gateway_read_problems_total{served="passed"} names the cause.
            2. SWARM_NOT_SIGNED: no seeder has signed the image. `quarry status` on the node shows why.
            3. no-hash: Glance has no os_hash_value for these images.
            4. Other SWARM_... or IMAGE_...: no reachable host has the image. See QuarryNodeWithoutPeers and QuarrySegmentsMissing.

      - alert: QuarryDownloadsInterrupted
        expr: sum by (job, instance) (increase(quarry_fetches_total{via="gateway",result="failed"}[15m])) > 0
        labels: { severity: page }
        annotations:
          summary: Downloads of Nova broke off on {{ $labels.instance }}
          description: "{{ $value | humanize }} within 15 minutes. Nova does not repeat a download: the instance is in the state ERROR."
          runbook_url: docs/troubleshooting.md#nova-logs-corrupt-image-download
          runbook: |
            1. The log has a line "image served" with `"served":"interrupted"`, the image, the request id of Nova and the `reason`.
            2. IMAGE_STALLED: neither Quarry nor Glance sent data. GATEWAY_CONTENT_MISMATCH: the data does not match the hash in Glance.
            3. Repair the cause, then run `openstack server unshelve` or `rebuild`.

      - alert: QuarryFetchesFailing
        expr: |
          sum by (job) (increase(quarry_fetches_total{via=~"gateway|file|base|lazy|unshelve",result="failed"}[15m]))
            > 0.05 * sum by (job) (increase(quarry_fetches_total{via=~"gateway|file|base|lazy|unshelve"}[15m]))
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: More than 5 % of the downloads in {{ $labels.job }} fail
          description: "{{ $value | humanize }} failed within 15 minutes."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. The console lists the failed downloads of all hosts.
            2. Run `quarry explain IMAGE@HOST` for one of them. It shows the error.

      - alert: QuarryGuestReadsFailing
        expr: quarry_lazy_failed_reader > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A guest on {{ $labels.instance }} has I/O errors on a lazy file
          description: Reads of {{ $labels.reader }} have failed, or their server does not run.
          runbook_url: docs/troubleshooting.md#a-guest-has-io-errors
          runbook: |
            1. Run `quarry status` on the host. `journalctl -u quarry-fuse` has the cause.
            2. Start what is missing: `quarry-fuse`, `quarry-node` or a seeder.
            3. Hard-reboot the instance, so that it checks its file systems. That ends this alert.

      - alert: QuarryFetchStalled
        expr: quarry_fetch_missing_bytes > 0 and changes(quarry_fetch_missing_bytes[5m]) == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A download on {{ $labels.instance }} makes no progress
          description: "{{ $value | humanize1024 }}B are missing, and no data arrived for five minutes."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. If quarry_unavailable_segments is above 0, see QuarrySegmentsMissing.
            2. If quarry_origin_wait_seconds_total grows, the limit on reads from Glance is used up. `quarry limits` shows it.
            3. If quarry_disk_wait_seconds_total grows, the disk of this host is too slow.
            4. The download fails by itself after limits.giveUpMs without progress.

      - alert: QuarrySegmentsMissing
        expr: quarry_unavailable_segments > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} needs data that no other host has"
          description: "{{ $value }} segments are missing. Neither other hosts nor Glance send them."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. Did the only host with this snapshot stop? See QuarryNodeDown. Is the seeder that signed it running?
            2. Does Glance answer (quarry_received_streams_total{source="origin"})? Does it still have the image?

      - alert: QuarryFetchesSlow
        expr: |
          histogram_quantile(0.95, sum by (job, le) (
            rate(quarry_fetch_seconds_bucket{via=~"gateway|file|base|unshelve",result="ok"}[15m])
          )) > 600
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: 5 % of the downloads in {{ $labels.job }} take more than ten minutes
          description: "{{ $value | humanizeDuration }} at the 95th percentile."
          runbook_url: docs/troubleshooting.md#a-download-is-slow-stalls-or-fails
          runbook: |
            1. `quarry explain` shows what a download waited for.
            2. The dashboard shows whether the limit on reads from Glance is reached, and whether nodes wait for their disks.

      - alert: QuarryBulkPortClosed
        expr: sum by (job, instance) (increase(quarry_bulk_fallbacks_total[15m])) > 10
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot use the port for image data"
          description: Downloads work, but they are slower and need several times the processor time.
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. Open TCP 4748 (network.bulkListen) between all hosts, in both directions.
            2. `quarry doctor` on this host lists the hosts that it cannot reach.

  - name: quarry-health
    rules:
      - alert: QuarryPeerTransfersFailing
        expr: quarry_data_problem > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Data does not move between {{ $labels.instance }} and other hosts: {{ $labels.problem }}"
          description: The host is in the cluster, but its test blocks fail with every host that it tries.
          runbook_url: docs/troubleshooting.md#hosts-cannot-reach-each-other
          runbook: |
            1. `quarry doctor` on the host names the reason.
            2. receives-nothing, sends-nothing: large packets are lost. Compare the MTU of the hosts and the switches.
            3. Otherwise open TCP 4747 and 4748 between all hosts, in both directions.

      - alert: QuarryWatchStalled
        expr: |
          quarry_watch_suspended_deletions > 0
            or (increase(quarry_watch_polls_total{result="failed"}[15m]) > 0
              unless on (job, instance) increase(quarry_watch_polls_total{result="ok"}[15m]) > 0)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: The seeder on {{ $labels.instance }} does not follow Glance
          description: It cannot list the images, or it keeps many images that Glance no longer lists.
          runbook_url: docs/troubleshooting.md#the-seeder-does-not-follow-glance
          runbook: |
            1. `quarry watch` on the seeder shows the error, or the number of suspended deletions.
            2. If these images were really deleted, run `quarry watch confirm`.

      - alert: QuarryCorruptChunks
        expr: increase(quarry_bad_pieces_total[1h]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} received wrong data from another host"
          description: Quarry discarded the data and banned the sender. No image is wrong. But a host with a broken disk, broken memory or changed software is in the cluster.
          runbook_url: docs/troubleshooting.md#a-host-is-banned
          runbook: |
            1. Run `quarry ban` on this node. It lists banned hosts with the reason.
            2. On the banned host, run `quarry doctor --verify`, and check the disk and the memory.
            3. When the host is repaired, run `quarry ban HOST --remove --cluster` on a seeder.

      - alert: QuarryPeerBanned
        expr: delta(quarry_banned_peers[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has banned another host"
          description: An operator banned it, or it sent wrong data or invalid messages.
          runbook_url: docs/troubleshooting.md#a-host-is-banned
          runbook: |
            1. Run `quarry ban` on this node. It lists banned hosts with time and reason. `quarry audit` shows whether an operator did it.
            2. For wrong data see QuarryCorruptChunks. For invalid messages compare the versions (quarry_info).
            3. When the host is repaired, run `quarry ban HOST --remove --cluster` on a seeder.

      - alert: QuarryCacheOverBudget
        expr: quarry_cache_stored_bytes > 1.02 * quarry_cache_max_bytes
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: The cache of {{ $labels.instance }} is larger than allowed
          description: "It has {{ $value | humanize1024 }}B. The rest cannot be evicted: it is pinned or in use."
          runbook_url: docs/troubleshooting.md#the-disk-of-a-cache-is-full-or-fails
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
          summary: The disk of Quarry on {{ $labels.instance }} is full
          description: "{{ $value | humanize1024 }}B are free. Instances on the same file system are in danger."
          runbook_url: docs/troubleshooting.md#the-disk-of-a-cache-is-full-or-fails
          runbook: |
            1. `quarry gc --max 20GiB` evicts the least recently used images at once.
            2. Then lower cache.maxBytes, or enlarge the file system.

      - alert: QuarryCacheCannotWrite
        expr: sum by (job, instance) (increase(quarry_cache_write_failures_total[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot write received data"
          description: "{{ $value | humanize }} streams were lost within ten minutes."
          runbook_url: docs/troubleshooting.md#the-disk-of-a-cache-is-full-or-fails
          runbook: |
            1. The log has the error of the system, such as ENOSPC, EIO or EROFS. Run `dmesg` and `quarry doctor`.
            2. If the file system was read-only for some time, restart the daemon.

      - alert: QuarryClockSkew
        expr: abs(quarry_time_seconds - timestamp(quarry_time_seconds)) > 5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The clock of {{ $labels.instance }} is wrong
          description: It differs from the clock of Prometheus by {{ $value | humanizeDuration }}.
          runbook_url: docs/troubleshooting.md#the-clock-of-a-host-is-wrong
          runbook: |
            1. Start chrony or systemd-timesyncd. `chronyc tracking` shows the difference.
            2. With a wrong clock, a host can keep a public image that was deleted soon after its publication.
            3. If all hosts have this alert, the clock of Prometheus is wrong.

      - alert: QuarryEventLoopLag
        expr: quarry_event_loop_lag_seconds > 2
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quarry on {{ $labels.instance }} is blocked
          description: It did not react for {{ $value | humanizeDuration }}. Other hosts may think that it has stopped.
          runbook_url: docs/troubleshooting.md#the-daemon-restarts-or-is-blocked
          runbook: |
            1. The host has no free processor time, or it swaps. Run `quarry doctor`.
            2. If the processors are idle, report a bug and attach the log.

      - alert: QuarryFileDescriptorsLow
        expr: process_open_fds{job=~".*quarry.*"} > 0.8 * process_max_fds{job=~".*quarry.*"}
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quarry on {{ $labels.instance }} has almost no free file descriptors
          description: "{{ $value }} are open."
          runbook_url: docs/troubleshooting.md#the-daemon-restarts-or-is-blocked
          runbook: |
            1. Set `LimitNOFILE=65536` in the service, as deploy/systemd does, and restart it.

      - alert: QuarryRestarts
        expr: changes(process_start_time_seconds{job=~".*quarry.*"}[1h]) > 3
        labels: { severity: ticket }
        annotations:
          summary: Quarry on {{ $labels.instance }} restarts again and again
          description: "{{ $value }} times within an hour."
          runbook_url: docs/troubleshooting.md#the-daemon-restarts-or-is-blocked
          runbook: |
            1. Read the last lines of the log before each start.
            2. `coredumpctl` and `dmesg` show whether memory ran out.

      - alert: QuarryVersionMismatch
        expr: count by (job) (count by (job, version) (quarry_info)) > 1
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} has run different versions for hours"
          description: "{{ $value }} versions are running. They work together, but an upgrade may have stopped half-way."
          runbook_url: docs/troubleshooting.md#hosts-run-different-versions
          runbook: |
            1. quarry_info has the version of each host.
