apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: swimlet-fencer
  namespace: swimlet-system
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: fencer
