# Scrapes three nodes that run with `--http 0.0.0.0:7421`. The alert rules expect the job to be
# named `tenure`, and tell several clusters apart by the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tenure
    static_configs:
      - targets: ["node1:7421", "node2:7421", "node3:7421"]
        labels:
          cluster: main
