# Access to the aggregators' /v1 API. The API server's pod proxy strips the caller's credentials, so there are two
# roles:
#
#   swimlet-viewer  A ServiceAccount that can only read /v1. The CLI requests a ten-minute token for it.
#   swimlet-cli     Lets a user request that token, reach the aggregators, and read Nodes, policies and fences. It is
#                   not bound by default: bind it to your operators. Cluster admins have these permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: swimlet-viewer
  namespace: swimlet-system
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: swimlet-viewer
  namespace: swimlet-system
rules:
  # A virtual resource: aggregators check this permission before they serve /v1.
  - apiGroups: [swimlet.dev]
    resources: [aggregators]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: swimlet-viewer
  namespace: swimlet-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: swimlet-viewer
subjects:
  - kind: ServiceAccount
    name: swimlet-viewer
    namespace: swimlet-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: swimlet-cli
  namespace: swimlet-system
rules:
  # Find the leaders, the other pods and their workloads.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [swimlet-aggregator, swimlet-fencer]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [apps]
    resources: [daemonsets, deployments]
    verbs: [get, list]
  # Find out why swimlet's pods do not run. Events elsewhere name other pods, and quote their probes.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # Find ServiceAccounts that were replaced.
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [list]
  # Find settings that are not in effect yet.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [swimlet]
    verbs: [get]
  # Read the record of incidents while no leader responds.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [swimlet-history]
    verbs: [get]
  # Match webhooks against the labels of this namespace. A Role covers no other.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Reach the aggregators. Caution: this allows GET on any port of any host that runs a pod of this namespace, which is
  # every node with an agent. RBAC cannot restrict it further.
  - apiGroups: [""]
    resources: [pods/proxy]
    verbs: [get]
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [swimlet-viewer]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: swimlet-cli
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  - apiGroups: [swimlet.dev]
    resources: [nodelivenesspolicies, nodefences]
    verbs: [get, list]
  # `doctor` lists the webhooks and admission policies that see heartbeat requests or marks.
  - apiGroups: [admissionregistration.k8s.io]
    resources:
      - mutatingwebhookconfigurations
      - validatingwebhookconfigurations
      - validatingadmissionpolicies
      - validatingadmissionpolicybindings
    verbs: [list]
  # `doctor` names a missing binding.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings, rolebindings]
    resourceNames: [swimlet-aggregator]
    verbs: [get]
  # `doctor` compares the nodes' Leases with the grace period, and with what a kubeadm upgrade would set.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kubeadm-config, kubelet-config]
    verbs: [get]
