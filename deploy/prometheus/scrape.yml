# Add this job under `scrape_configs:` in prometheus.yml. Use one job per Quarry cluster, because the alerts and the
# dashboard aggregate by job.
#
# Set `control.metricsListen` on each daemon (docs/reference/settings.md). The port is unauthenticated and the metrics
# identify hosts (but not images), so bind it to the management network.
scrape_configs:
  - job_name: quarry
    scrape_interval: 15s
    static_configs:
      - targets:
          - seeder-1.example.net:9747
          - compute-1.example.net:9747
          - compute-2.example.net:9747

rule_files:
  - /etc/prometheus/quarry-alerts.yml
