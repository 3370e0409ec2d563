# Lets the leader take a failed control-plane node's pods out of their EndpointSlices while no controller manager leads.
# The admission policy swimlet-endpoints confines `patch`. Everything else works without this role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: swimlet-endpoints
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [patch]
  # OpenShift requires this for any change to a slice with pod addresses. It allows no request by itself.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: swimlet-endpoints
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: swimlet-endpoints
subjects:
  - kind: ServiceAccount
    name: swimlet-aggregator
    namespace: swimlet-system
