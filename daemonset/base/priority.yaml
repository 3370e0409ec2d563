# Leader election uses Kubernetes' built-in level for elections, so that renewals never queue behind swimlet's patches.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: swimlet-election
spec:
  # Match before the schema swimlet.
  matchingPrecedence: 188
  priorityLevelConfiguration:
    name: leader-election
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
          apiGroups: [coordination.k8s.io]
          resources: [leases]
          namespaces: [swimlet-system]
---
# All other requests use the level in priority-level.yaml.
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
---
# Heartbeat requests have their own priority level. A patch that waits for an admission webhook occupies a seat, and
# must not delay leader election or marking.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: swimlet-heartbeats
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 5
    # Lent seats return only every 10 s, which is too late for a burst of requests.
    lendablePercent: 25
    limitResponse:
      type: Queue
      queuing:
        queues: 1
        handSize: 1
        queueLengthLimit: 50
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: swimlet-heartbeats
spec:
  # Match before the schema swimlet.
  matchingPrecedence: 189
  priorityLevelConfiguration:
    name: swimlet-heartbeats
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: swimlet-aggregator
            namespace: swimlet-system
      resourceRules:
        - verbs: [patch]
          apiGroups: [""]
          resources: [pods]
          namespaces: ["*"]
