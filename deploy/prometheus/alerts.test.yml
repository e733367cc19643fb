# promtool test rules alerts.test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: no alert fires in a healthy cluster that saturates the Glance read limit during an unshelve storm
    interval: 1m
    input_series:
      - { series: 'up{job="quarry",instance="a"}', values: "1x30" }
      - { series: 'up{job="quarry",instance="b"}', values: "1x30" }
      - { series: 'quarry_info{job="quarry",instance="a",role="seeder",version="0.1.0"}', values: "1x30" }
      - { series: 'quarry_info{job="quarry",instance="b",role="node",version="0.1.0"}', values: "1x30" }
      - { series: 'quarry_origin_egress_bytes_total{job="quarry",instance="a"}', values: "0+5900000000x30" }
      - { series: 'quarry_origin_budget_bytes_per_second{job="quarry",instance="a"}', values: "100000000x30" }
      - { series: 'quarry_origin_budget_bytes_per_second{job="quarry",instance="b"}', values: "100000000x30" }
      - { series: 'quarry_tracker_origin_streams_total{job="quarry",instance="a"}', values: "0+6000x30" }
      - { series: 'quarry_tracker_repeated_origin_streams_total{job="quarry",instance="a"}', values: "0+100x30" }
      - { series: 'quarry_seeders{job="quarry",instance="a"}', values: "1x30" }
      - { series: 'quarry_seeders{job="quarry",instance="b"}', values: "1x30" }
      - { series: 'quarry_is_tracker{job="quarry",instance="a"}', values: "1x30" }
      - { series: 'quarry_is_tracker{job="quarry",instance="b"}', values: "0x30" }
      - { series: 'quarry_members{job="quarry",instance="a"}', values: "2x30" }
      - { series: 'quarry_members{job="quarry",instance="b"}', values: "2x30" }
      - { series: 'quarry_gateway_served_images_total{job="quarry",instance="b",served="quarry"}', values: "0+2x30" }
      - { series: 'quarry_gateway_served_images_total{job="quarry",instance="b",served="passed"}', values: "0+2.1x30" }
      - {
          series: 'quarry_gateway_read_problems_total{job="quarry",instance="b",served="passed",reason="SWARM_CACHE_MISS"}',
          values: "0+2x30",
        }
      - {
          series: 'quarry_gateway_read_problems_total{job="quarry",instance="b",served="passed",reason="no-hash"}',
          values: "0+0.1x30",
        }
      - {
          series: 'quarry_gateway_uploads_total{job="quarry",instance="b",seeded="seeded",status="204"}',
          values: "0+1x30",
        }
      - { series: 'quarry_fetches_total{job="quarry",instance="b",via="gateway",result="ok"}', values: "0+2x30" }
      - { series: 'quarry_fetches_total{job="quarry",instance="b",via="file",result="failed"}', values: "0x30" }
      - {
          series: 'quarry_fetch_seconds_bucket{job="quarry",instance="b",via="gateway",result="ok",le="60"}',
          values: "0+2x30",
        }
      - {
          series: 'quarry_fetch_seconds_bucket{job="quarry",instance="b",via="gateway",result="ok",le="+Inf"}',
          values: "0+2x30",
        }
      - { series: 'quarry_fetch_missing_bytes{job="quarry",instance="b"}', values: "9000-10x30" }
      - { series: 'quarry_received_uncompressed_bytes_total{job="quarry",instance="b"}', values: "0+6000000000x30" }
      - { series: 'quarry_unavailable_segments{job="quarry",instance="b"}', values: "5 0 8 0 7 0x25" }
      - { series: 'quarry_bad_pieces_total{job="quarry",instance="b"}', values: "0x30" }
      - { series: 'quarry_banned_peers{job="quarry",instance="b"}', values: "1x30" }
      - { series: 'quarry_cache_stored_bytes{job="quarry",instance="b"}', values: "107374182400x30" }
      - { series: 'quarry_cache_max_bytes{job="quarry",instance="b"}', values: "107374182400x30" }
      - { series: 'quarry_cache_free_bytes{job="quarry",instance="b"}', values: "50000000000x30" }
      - { series: 'quarry_cache_filesystem_bytes{job="quarry",instance="b"}', values: "500000000000x30" }
      - { series: 'quarry_event_loop_lag_seconds{job="quarry",instance="b"}', values: "0.4x30" }
      - { series: 'process_open_fds{job="quarry",instance="b"}', values: "900x30" }
      - { series: 'process_max_fds{job="quarry",instance="b"}', values: "65536x30" }
      - { series: 'process_start_time_seconds{job="quarry",instance="b"}', values: "7x30" }
      - { series: 'quarry_time_seconds{job="quarry",instance="b"}', values: "0+60x30" }
      - {
          series: 'quarry_received_streams_total{job="quarry",instance="b",source="peer",outcome="aborted"}',
          values: "0+100x30",
        }
      - { series: 'quarry_bulk_fallbacks_total{job="quarry",instance="b"}', values: "0x20 3x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: no alert fires in a cluster with no read limit and no seeder
    interval: 1m
    input_series:
      - { series: 'quarry_origin_egress_bytes_total{job="quarry",instance="a"}', values: "0+9000000000x30" }
      - {
          series: 'quarry_origin_budget_bytes_per_second{job="quarry",instance="a"}',
          values: "+Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf",
        }
      - { series: 'quarry_seeders{job="quarry",instance="a"}', values: "0x30" }
      - { series: 'quarry_info{job="quarry",instance="a",role="node",version="0.1.0"}', values: "1x30" }
      - { series: 'quarry_members{job="quarry",instance="a"}', values: "1x30" }
      - {
          series: 'process_max_fds{job="quarry",instance="a"}',
          values: "+Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf +Inf",
        }
      - { series: 'process_open_fds{job="quarry",instance="a"}', values: "90x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: fires when store egress is twice the limit
    interval: 1m
    input_series:
      - { series: 'quarry_origin_egress_bytes_total{job="quarry",instance="a"}', values: "0+6000000000x20" }
      - { series: 'quarry_origin_egress_bytes_total{job="quarry",instance="b"}', values: "0+6000000000x20" }
      - { series: 'quarry_origin_budget_bytes_per_second{job="quarry",instance="a"}', values: "100000000x20" }
      - { series: 'quarry_origin_budget_bytes_per_second{job="quarry",instance="b"}', values: "100000000x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryEgressAboveBudget"}', value: 1 }

  - name: fires when every segment is read from the store twice
    interval: 1m
    input_series:
      - { series: 'quarry_tracker_origin_streams_total{job="quarry",instance="a"}', values: "0+1000x30" }
      - { series: 'quarry_tracker_repeated_origin_streams_total{job="quarry",instance="a"}', values: "0+500x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuarryReadAmplificationHigh"}', value: 1 }

  - name: fires when the seeder goes offline
    interval: 1m
    input_series:
      - { series: 'quarry_seeders{job="quarry",instance="a"}', values: "1x20 0x15" }
      - { series: 'quarry_seeders{job="quarry",instance="b"}', values: "1x20 0x15" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuarrySeederDown"}', value: 1 }

  - name: fires when the first upload to Glance fails with HTTP 503
    interval: 1m
    input_series:
      - {
          series: 'quarry_gateway_uploads_total{job="quarry",instance="a",seeded="not-seeded",status="503"}',
          values: "0x5 1x5",
        }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarryUploadsFailing"}', value: 1 }

  - name: fires once for a problem that two seeders report, but not for a brief one (c2) or a busy Glance (c3)
    interval: 1m
    input_series:
      - { series: 'quarry_host_problem{job="quarry",instance="a",host="c1",cause="writer"}', values: "1x15 stale" }
      - { series: 'quarry_host_problem{job="quarry",instance="b",host="c1",cause="writer"}', values: "1x15 stale" }
      - { series: 'quarry_host_problem{job="quarry",instance="a",host="c2",cause="writer"}', values: "_x8 1x5 stale" }
      - { series: 'quarry_host_problem{job="quarry",instance="a",host="c3",cause="glance-slow"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="QuarryHostProblem",host="c1"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: fires for the first unshelve that should have been fast, but not for an old snapshot
    interval: 1m
    input_series:
      - { series: 'quarry_slow_unshelves_total{job="quarry",instance="a",cause="writer"}', values: "0x5 1x40" }
      - { series: 'quarry_slow_unshelves_total{job="quarry",instance="a",cause="not-cached"}', values: "0+1x45" }
    promql_expr_test:
      - expr: count by (alertname, cause) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarrySlowUnshelves",cause="writer"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: []

  - name: fires when a node cannot be scraped, but ignores other jobs
    interval: 1m
    input_series:
      - { series: 'up{job="quarry",instance="a"}', values: "1x2 0x10" }
      - { series: 'up{job="other",instance="x"}', values: "0x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarryNodeDown"}', value: 1 }

  - name: fires once per host reported by two seeders until it recovers, and for a crash loop (c4) but not a restart (c3)
    interval: 1m
    input_series:
      - { series: 'quarry_host_absent{job="quarry",instance="a",host="c1"}', values: "1x10 stale" }
      - { series: 'quarry_host_absent{job="quarry",instance="b",host="c1"}', values: "1x10 stale" }
      - { series: 'quarry_host_passthrough{job="quarry",instance="a",host="c2",reason="cache"}', values: "1x10 stale" }
      - { series: 'quarry_host_passthrough{job="quarry",instance="b",host="c2",reason="cache"}', values: "1x10 stale" }
      - { series: 'quarry_host_absent{job="quarry",instance="a",host="c3"}', values: "_x4 1 1 stale" }
      - { series: 'quarry_host_absent{job="quarry",instance="a",host="c4"}', values: "1 stale 1 stale 1 stale 1 stale" }
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="QuarryHostAbsent",host="c1"}', value: 1 }
          - { labels: '{alertname="QuarryHostInPassthrough",host="c2"}', value: 1 }
          - { labels: '{alertname="QuarryHostAbsent",host="c4"}', value: 1 }
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: []

  - name: fires for a host whose Nova rejects prepared files, until nova-compute restarts
    interval: 1m
    input_series:
      - { series: 'quarry_nova_rejects_files{job="quarry",instance="a"}', values: "1x5 0x5" }
      - { series: 'quarry_nova_rejects_files{job="quarry",instance="b"}', values: "0x11" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="QuarryNovaRejectsFiles",instance="a"}', value: 1 }
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: []

  - name: fires when one of two nodes has no peers
    interval: 1m
    input_series:
      - { series: 'quarry_info{job="quarry",instance="a",role="node",version="0.1.0"}', values: "1x20" }
      - { series: 'quarry_info{job="quarry",instance="b",role="node",version="0.1.0"}', values: "1x20" }
      - { series: 'quarry_members{job="quarry",instance="a"}', values: "1x20" }
      - { series: 'quarry_members{job="quarry",instance="b"}', values: "5x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryNodeWithoutPeers"}', value: 1 }

  - name: fires when a partitioned rack runs its own tracker
    interval: 1m
    input_series:
      - { series: 'quarry_is_tracker{job="quarry",instance="a"}', values: "1x30" }
      - { series: 'quarry_is_tracker{job="quarry",instance="b"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuarryMultipleTrackers"}', value: 1 }

  - name: fires when half of the images fall back to Glance
    interval: 1m
    input_series:
      - { series: 'quarry_gateway_served_images_total{job="quarry",instance="a",served="quarry"}', values: "0+1x30" }
      - { series: 'quarry_gateway_served_images_total{job="quarry",instance="a",served="passed"}', values: "0+1x30" }
      - {
          series: 'quarry_gateway_read_problems_total{job="quarry",instance="a",served="passed",reason="SWARM_NOT_SIGNED"}',
          values: "0+1x30",
        }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuarryFallbackToGlance"}', value: 1 }

  - name: fires when a Nova download is interrupted
    interval: 1m
    input_series:
      - { series: 'quarry_fetches_total{job="quarry",instance="a",via="gateway",result="failed"}', values: "0x5 1x5" }
      - { series: 'quarry_fetches_total{job="quarry",instance="a",via="gateway",result="ok"}', values: "0+30x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarryDownloadsInterrupted"}', value: 1 }

  - name: fires when 10% of downloads fail
    interval: 1m
    input_series:
      - { series: 'quarry_fetches_total{job="quarry",instance="a",via="file",result="failed"}', values: "0+1x30" }
      - { series: 'quarry_fetches_total{job="quarry",instance="a",via="file",result="ok"}', values: "0+9x30" }
      # Successful prefetches must not dilute the failure rate.
      - { series: 'quarry_fetches_total{job="quarry",instance="a",via="prefetch",result="ok"}', values: "0+90x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuarryFetchesFailing"}', value: 1 }

  - name: fires when a download makes no progress
    interval: 1m
    input_series:
      - { series: 'quarry_fetch_missing_bytes{job="quarry",instance="a"}', values: "5000x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryFetchStalled"}', value: 1 }

  - name: fires when no host has the segments that a node needs
    interval: 1m
    input_series:
      - { series: 'quarry_unavailable_segments{job="quarry",instance="a"}', values: "12x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarrySegmentsMissing"}', value: 1 }

  - name: fires when downloads take half an hour
    interval: 1m
    input_series:
      - {
          series: 'quarry_fetch_seconds_bucket{job="quarry",instance="a",via="file",result="ok",le="600"}',
          values: "0+0x40",
        }
      - {
          series: 'quarry_fetch_seconds_bucket{job="quarry",instance="a",via="file",result="ok",le="1800"}',
          values: "0+2x40",
        }
      - {
          series: 'quarry_fetch_seconds_bucket{job="quarry",instance="a",via="file",result="ok",le="3600"}',
          values: "0+2x40",
        }
      - {
          series: 'quarry_fetch_seconds_bucket{job="quarry",instance="a",via="file",result="ok",le="+Inf"}',
          values: "0+2x40",
        }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="QuarryFetchesSlow"}', value: 1 }

  - name: fires when a firewall blocks the data port
    interval: 1m
    input_series:
      - { series: 'quarry_bulk_fallbacks_total{job="quarry",instance="a"}', values: "0+60x40" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="QuarryBulkPortClosed"}', value: 1 }

  - name: fires when a switch persistently drops one host's large packets
    interval: 1m
    input_series:
      - { series: 'quarry_data_problem{job="quarry",instance="a",problem="receives-nothing"}', values: "1x20" }
      - { series: 'quarry_data_problem{job="quarry",instance="b",problem="receives-nothing"}', values: "0x18 1 1" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryPeerTransfersFailing",instance="a"}', value: 1 }

  - name: fires for a seeder that has suspended deletions or cannot list images, but not for intermittent poll failures
    interval: 1m
    input_series:
      - { series: 'quarry_watch_suspended_deletions{job="quarry",instance="a"}', values: "9x40" }
      - { series: 'quarry_watch_polls_total{job="quarry",instance="b",result="failed"}', values: "0+1x40" }
      - { series: 'quarry_watch_polls_total{job="quarry",instance="c",result="failed"}', values: "0+1x40" }
      - { series: 'quarry_watch_polls_total{job="quarry",instance="c",result="ok"}', values: "0+1x40" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="QuarryWatchStalled"}', value: 2 }

  - name: fires when a peer sends corrupt data
    interval: 1m
    input_series:
      - { series: 'quarry_bad_pieces_total{job="quarry",instance="a"}', values: "0x5 1x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryCorruptChunks"}', value: 1 }

  - name: fires when a peer is banned
    interval: 1m
    input_series:
      - { series: 'quarry_banned_peers{job="quarry",instance="a"}', values: "0x5 1x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryPeerBanned"}', value: 1 }

  - name: fires when pins push a cache over its size limit
    interval: 1m
    input_series:
      - { series: 'quarry_cache_stored_bytes{job="quarry",instance="a"}', values: "130x30" }
      - { series: 'quarry_cache_max_bytes{job="quarry",instance="a"}', values: "100x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuarryCacheOverBudget"}', value: 1 }

  - name: fires when the cache disk is full
    interval: 1m
    input_series:
      - { series: 'quarry_cache_free_bytes{job="quarry",instance="a"}', values: "2000000000x10" }
      - { series: 'quarry_cache_filesystem_bytes{job="quarry",instance="a"}', values: "500000000000x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarryDiskFull"}', value: 1 }

  - name: fires when cache writes fail
    interval: 1m
    input_series:
      - { series: 'quarry_cache_write_failures_total{job="quarry",instance="a"}', values: "0+1x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarryCacheCannotWrite"}', value: 1 }

  - name: fires when a clock is eight seconds fast
    interval: 1m
    input_series:
      - { series: 'quarry_time_seconds{job="quarry",instance="a"}', values: "8+60x20" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryClockSkew"}', value: 1 }

  - name: fires when the event loop lags on an overloaded host
    interval: 1m
    input_series:
      - { series: 'quarry_event_loop_lag_seconds{job="quarry",instance="a"}', values: "4x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarryEventLoopLag"}', value: 1 }

  - name: fires when file descriptors are running out
    interval: 1m
    input_series:
      - { series: 'process_open_fds{job="quarry",instance="a"}', values: "900x10" }
      - { series: 'process_max_fds{job="quarry",instance="a"}', values: "1024x10" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuarryFileDescriptorsLow"}', value: 1 }

  - name: fires when a daemon restarts repeatedly
    interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="quarry",instance="a"}', values: "1 2 3 4 5 6 7x14" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuarryRestarts"}', value: 1 }

  - name: fires when an incomplete upgrade leaves mixed versions running
    interval: 1m
    input_series:
      - { series: 'quarry_info{job="quarry",instance="a",role="node",version="0.1.0"}', values: "1x500" }
      - { series: 'quarry_info{job="quarry",instance="b",role="node",version="0.2.0"}', values: "1x500" }
      - { series: 'quarry_members{job="quarry",instance="a"}', values: "2x500" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8h
        exp_samples:
          - { labels: '{alertname="QuarryVersionMismatch"}', value: 1 }

  - name: fires for a guest with an I/O error, but not for one that only saw quarry-fuse restart
    interval: 1m
    input_series:
      - { series: 'quarry_lazy_failed_reader{job="quarry",instance="a",reader="instance 1"}', values: "1x5" }
      - { series: 'quarry_lazy_failed_reader{job="quarry",instance="a",reader="instance 2"}', values: "_x5 1" }
    promql_expr_test:
      - expr: count by (alertname, reader) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="QuarryGuestReadsFailing",reader="instance 1"}', value: 1 }

  - name: no alert fires during normal replication, a host reboot, or when a mass unshelve leaves only unready snapshots
    interval: 5m
    input_series:
      - { series: 'quarry_shelved_recent_snapshots{job="quarry",instance="a"}', values: "300x150 5x100" }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="replicating"}',
          values: "200x40 0x210",
        }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="hosts-offline"}',
          values: "0x60 40x3 0x186",
        }
      - { series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="no-capacity"}', values: "5x251" }
      - { series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="old"}', values: "2700x251" }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="replication-off"}',
          values: "50x251",
        }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20h])
        eval_time: 20h
        exp_samples: []

  - name: fires once when two seeders report that the hosts are out of cache capacity
    interval: 5m
    input_series:
      - { series: 'quarry_shelved_recent_snapshots{job="quarry",instance="a"}', values: "300x30" }
      - { series: 'quarry_shelved_recent_snapshots{job="quarry",instance="b"}', values: "300x30" }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="no-capacity"}',
          values: "0x5 10x24",
        }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="replication-failed"}',
          values: "0x5 10x24",
        }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="b",reason="no-capacity"}',
          values: "0x5 20x24",
        }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[80m])
        eval_time: 80m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - { labels: '{alertname="QuarrySnapshotsNotReady"}', value: 1 }

  - name: fires when replication does not finish, even across a seeder restart
    interval: 5m
    input_series:
      - { series: 'quarry_shelved_recent_snapshots{job="quarry",instance="a"}', values: "300x50 stale 300x60" }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="replicating"}',
          values: "100x50 stale 0 100x59",
        }
      - {
          series: 'quarry_shelved_unready_snapshots{job="quarry",instance="a",reason="hosts-offline"}',
          values: "0x50 stale 100 0x59",
        }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[7h])
        eval_time: 7h
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 9h
        exp_samples:
          - { labels: '{alertname="QuarrySnapshotsStuckUnready"}', value: 1 }
