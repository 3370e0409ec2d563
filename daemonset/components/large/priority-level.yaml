# 83 of an API server's default 600 seats: enough to mark a third of 5,000 nodes. See docs/scale.md.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: swimlet
spec:
  limited:
    nominalConcurrencyShares: 40
