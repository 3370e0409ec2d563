# The admission policy swimlet-fencer-node-deletions confines this permission.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: swimlet-fencer-node-deletion
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: swimlet-fencer-node-deletion
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: swimlet-fencer-node-deletion
subjects:
  - kind: ServiceAccount
    name: swimlet-fencer
    namespace: swimlet-system
