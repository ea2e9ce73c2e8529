# Make the token with: counter tls token tls prometheus --role read
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: consensus
    scheme: https
    tls_config: { ca_file: tls/ca.crt }
    authorization: { credentials_file: tls/prometheus.token }
    static_configs:
      - targets: ["n1:4701", "n2:4701", "n3:4701"]
