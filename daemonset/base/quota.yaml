# Some clusters (GKE) allow system priority classes outside kube-system only if a ResourceQuota lists them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: swimlet-critical-pods
  namespace: swimlet-system
spec:
  hard:
    # Room for an agent and a connection cleaner on each of the 20,000 nodes that an aggregator can watch.
    pods: 45k
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [system-node-critical, system-cluster-critical]
