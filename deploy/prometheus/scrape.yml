# To go below `scrape_configs:` of prometheus.yml. One job for each Quarry cluster: the alerts and the dashboard take what has one job together.
#
# Each daemon needs `control.metricsListen` (docs/reference/settings.md). The metrics name hosts but no image, and the port is not protected: bind it to
# the management network.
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
