apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
spec:
  maxUnavailable: 1
  # An unhealthy aggregator must not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: aggregator
