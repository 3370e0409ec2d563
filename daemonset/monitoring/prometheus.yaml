# Scrape job and rules for an in-cluster Prometheus without the operator. Alerts and panels do not depend on the job
# name.
rule_files:
  - alerts.yaml
scrape_configs:
  - job_name: swimlet
    scrape_interval: 15s
    kubernetes_sd_configs:
      - role: pod
        namespaces:
          names: [swimlet-system]
    relabel_configs:
      - source_labels:
          - __meta_kubernetes_pod_label_app_kubernetes_io_name
          - __meta_kubernetes_pod_container_port_name
        regex: swimlet;admin
        action: keep
      # With hostNetwork, another pod may answer at the address of a terminated one.
      - source_labels: [__meta_kubernetes_pod_phase]
        regex: Failed|Succeeded
        action: drop
      - source_labels: [__meta_kubernetes_pod_node_name]
        target_label: node
      # Only aggregators and fencers get a pod label. On agents, every rollout would create new series.
      - source_labels:
          - __meta_kubernetes_pod_label_app_kubernetes_io_component
          - __meta_kubernetes_pod_name
        regex: (?:aggregator|fencer);(.+)
        target_label: pod
