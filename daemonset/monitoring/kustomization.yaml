# Monitoring for clusters with the Prometheus operator and the Grafana dashboard sidecar:
#
#   kubectl apply -k daemonset/monitoring
#
# Without them, load alerts.yaml, prometheus.yaml and dashboard.json yourself.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
  - pairs:
      app.kubernetes.io/part-of: swimlet
resources:
  - podmonitors.yaml
  - prometheusrule.yaml
configurations:
  - namespace-label.yaml
configMapGenerator:
  - name: swimlet-dashboard
    namespace: swimlet-system
    files:
      - swimlet.json=dashboard.json
    options:
      # A stable name makes the sidecar replace the dashboard instead of adding another.
      disableNameSuffixHash: true
      labels:
        # The Grafana sidecar's default label.
        grafana_dashboard: "1"
