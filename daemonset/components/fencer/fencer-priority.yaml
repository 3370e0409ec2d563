# Without these, the fencer would queue with all other ServiceAccounts while a failure keeps the API server busy.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: swimlet-fencer-election
spec:
  # Match before the schema swimlet-fencer.
  matchingPrecedence: 191
  priorityLevelConfiguration:
    name: leader-election
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: swimlet-fencer
            namespace: swimlet-system
      resourceRules:
        - verbs: [get, create, update]
          apiGroups: [coordination.k8s.io]
          resources: [leases]
          namespaces: [swimlet-system]
---
# The built-in level of the controller manager. The level swimlet stays reserved for marking nodes.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: swimlet-fencer
spec:
  matchingPrecedence: 192
  priorityLevelConfiguration:
    name: workload-high
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: swimlet-fencer
            namespace: swimlet-system
      resourceRules:
        - verbs: ["*"]
          apiGroups: ["*"]
          resources: ["*"]
          namespaces: ["*"]
          clusterScope: true
