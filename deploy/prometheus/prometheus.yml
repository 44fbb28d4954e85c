# Scrapes moot agents, which need `telemetry { prometheus_metrics = true }`. As in Nomad, no token is required.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - moot.rules.yml

scrape_configs:
  - job_name: moot
    metrics_path: /v1/metrics
    params:
      format: [prometheus]
    static_configs:
      # List every agent, so that the alerts can compare their views.
      # A target must be the agent's IP address, node name or host name, or a name listed in `moot.http_hosts`.
      - targets: ["127.0.0.1:4646"]
    # with tls { http = true }:
    # scheme: https
    # tls_config: {ca_file: /etc/moot/ca.pem}
