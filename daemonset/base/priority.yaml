# A dedicated API priority level, so that a busy API server does not stall leader election and failure detection.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: swimlet
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 10
    # Other priority levels may borrow unused capacity.
    lendablePercent: 90
    limitResponse:
      type: Queue
      queuing:
        queues: 8
        handSize: 4
        queueLengthLimit: 50
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: swimlet
spec:
  # Match before the built-in schemas for workload leader election (200) and service accounts (9000), and after the
  # system schemas.
  matchingPrecedence: 190
  priorityLevelConfiguration:
    name: swimlet
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: swimlet-aggregator
            namespace: swimlet-system
      resourceRules:
        - verbs: ["*"]
          apiGroups: ["*"]
          resources: ["*"]
          namespaces: ["*"]
          clusterScope: true
