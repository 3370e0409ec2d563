apiVersion: v1
kind: ConfigMap
metadata:
  name: swimlet
  namespace: swimlet-system
data:
  # The trust domain of the mesh certificates. It must be unique only if clusters share a CA, as with SPIRE.
  cluster-id: cluster.local
  # observe only reports which nodes it would mark. enforce marks them.
  mode: observe
  # How long a node must be unreachable before anything is marked: default (1 s, and at least 4 s for the Node),
  # fast (1 s) or cautious (15 s).
  profile: default
  # How long after a failure began all pods and then the Node are marked, from 0s to 5m. Its replicas leave their Services
  # without this delay. With less than 40s, an outage that Kubernetes would ignore can evict pods.
  node-mark-delay: 40s
  # Label selectors of the pods whose readiness starts a failover. Unset covers four database operators.
  # wait-for-node-selectors: cnpg.io/podRole=instance; app=my-database
  # When to ask a suspected node's kubelet for a heartbeat: always, auto (only in enforce mode) or never.
  heartbeat-requests: always
  # If no Lease shows a kubelet alive and the agent pod cannot carry a heartbeat request, send it through the Node's status.
  node-requests: "true"
  # In enforce mode, take a failed control-plane node's pods out of their EndpointSlices unless the controller manager does.
  mark-endpoints: "true"
  # Set the replicas that swimlet marked back to Ready if their host returns before its Node is marked.
  restore-pods: "true"
  # Take a host's replicas out of their Services once its agent and its kubelet have hung for 5 s. With "false", they wait 50 s.
  mark-hung-hosts: "true"
  # Declares that the controller managers leave detection to swimlet (KEP-6371). Unset means auto.
  # liveness-source: external
  # The URLs of all controller managers, separated by commas. It needs components/controller-metrics.
  # controller-metrics: https://10.0.0.1:10257,https://10.0.0.2:10257
