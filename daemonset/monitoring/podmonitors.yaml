# An operator that selects by labels (kube-prometheus-stack: `release: NAME`) needs them here
# and on the PrometheusRule; set them with kustomize's `labels`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: aggregator
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
      relabelings:
        # Label series by node, which is more stable than the pod name.
        - sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: swimlet-agent
  namespace: swimlet-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: agent
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      # Agents are numerous, and the fast-changing metrics are on the aggregators.
      interval: 30s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
        # Drop the pod label, or every rollout would create new series for every agent.
        - regex: pod
          action: labeldrop
---
# Selects nothing unless the fencer is enabled.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: swimlet-fencer
  namespace: swimlet-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: fencer
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
---
# Selects nothing unless the connection cleaner is enabled.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: swimlet-connection-cleaner
  namespace: swimlet-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: connection-cleaner
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 30s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
        - regex: pod
          action: labeldrop
