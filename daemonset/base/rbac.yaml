# Agents and aggregators have separate ServiceAccounts, so that a compromised agent cannot change other nodes' status.
#
# kustomize's `namespace` moves every Role, so the manifests have none outside swimlet's namespace.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: swimlet-agent
  namespace: swimlet-system
# Agents do not use the Kubernetes API. Bind no role to this account: the proof check needs a token without permissions.
automountServiceAccountToken: false
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: swimlet-aggregator
rules:
  # Watch Nodes.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  # Mark nodes Ready=Unknown, and ask kubelets for a heartbeat through their Node. Needed in enforce mode, and with
  # any policy that enforces.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  # Find the pods of a failed node and set them Ready=False. Observe mode only lists them. The watch follows
  # the pods that lengthen a node mark delay of under 40 s.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  # Find out which of those pods their Services can spare. Without these three rules, the pods wait for their Node.
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list]
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [get]
  # Read individual node Leases, which swimlet never writes.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get]
  # Follow the policies of node pools, and report how many nodes each selects.
  - apiGroups: [swimlet.dev]
    resources: [nodelivenesspolicies]
    verbs: [list, watch]
  - apiGroups: [swimlet.dev]
    resources: [nodelivenesspolicies/status]
    verbs: [patch]
  # Authenticate and authorize certificate requests and /v1 callers. Without these two rules, all are denied.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # Record Events on Nodes (in the default namespace), on pods and on the leader election Lease.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: swimlet-aggregator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: swimlet-aggregator
subjects:
  - kind: ServiceAccount
    name: swimlet-aggregator
    namespace: swimlet-system
---
# The role is in restore.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: swimlet-restore
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: swimlet-restore
subjects:
  - kind: ServiceAccount
    name: swimlet-aggregator
    namespace: swimlet-system
---
# The leader election Lease, the CA and the agent pods. RBAC cannot restrict `create` by name, so it has its own rule.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [swimlet-aggregator]
    verbs: [get, update]
  # The CA Secret and ConfigMap. The admission policy swimlet-ca restricts `create`, which restores a deleted one.
  - apiGroups: [""]
    resources: [secrets, configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets, configmaps]
    resourceNames: [swimlet-ca]
    verbs: [get, list, watch, update]
  # The record of incidents, which the leader creates. The settings own it, so that an uninstall deletes it.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [swimlet-history]
    verbs: [get, update]
  # Follow a change to observe mode.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [swimlet]
    verbs: [get]
  # Find the other aggregators, and request heartbeats. The admission policy swimlet-heartbeats restricts `patch` to
  # the tolerationSeconds of agent pods.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: swimlet-aggregator
subjects:
  - kind: ServiceAccount
    name: swimlet-aggregator
    namespace: swimlet-system
