apiVersion: apps/v1
kind: Deployment
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
spec:
  template:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: node-role.kubernetes.io/control-plane
                    operator: Exists
