# The chart's settings. The manifests are in base/ and components/, which are shared with kustomize.

# For a parent chart's `condition`. With false, the chart renders nothing.
enabled: true
# An existing namespace to run in. Empty uses the release's. If that is `default`, the chart creates swimlet-system.
namespace: ""
# Extra labels for every object. For pods, see podLabels.
commonLabels: {}

# No image is published yet. Build one and set it here.
image: swimlet:0.7.0
# Always, IfNotPresent or Never. Empty uses the Kubernetes default.
imagePullPolicy: ""
# Image pull Secrets in swimlet's namespace, each as NAME or {name: NAME}.
imagePullSecrets: []

# The trust domain of the mesh certificates. It must be unique only if clusters share a CA, as with SPIRE.
clusterId: cluster.local
# observe only reports which nodes it would mark. enforce marks failed nodes Ready=Unknown and their pods NotReady.
mode: observe
# How long a node must be unreachable before anything is marked: default (1 s, and at least 4 s for the Node),
# fast (1 s) or cautious (15 s).
profile: default
# How long after a failure began all pods and then the Node are marked, from 0s to 5m. Its replicas leave their Services
# without this delay. With less than 40s, an outage that Kubernetes would ignore can evict pods.
nodeMarkDelay: 40s
# Label selectors of the pods whose readiness starts a failover, such as ["cnpg.io/podRole=instance", "app=my-database"].
# They stay Ready until their Node is marked, and give it a delay of at least 40s. null covers CloudNativePG,
# EDB's edition of it, mariadb-operator, Kubegres and Dragonfly. A list replaces those, and [] selects no pod.
waitForNodeSelectors: null
# When to ask a suspected node's kubelet for a heartbeat, by patching its agent pod: always, auto (only in enforce
# mode) or never. Without requests, observe mode can report nodes that enforce mode would not mark.
heartbeatRequests: always
# If no Lease shows a kubelet alive and the agent pod cannot carry a heartbeat request, send it through the Node's
# status.nodeInfo.kubeProxyVersion, which the kubelet resets.
nodeRequests: true
# In enforce mode, take a failed control-plane node's pods out of their EndpointSlices, and do not wait for a new
# controller manager. With false, the aggregators lose the permission to change EndpointSlices.
markEndpoints: true
# Set the replicas that swimlet marked back to Ready if their host returns before its Node is marked. With false, only
# their kubelet does that, and the aggregators lose the permission.
restorePods: true
# Take a host's replicas out of their Services once its agent and its kubelet have hung for 5 s, although some of them
# may still serve. With false, they wait 50 s, as with Kubernetes alone.
markHungHosts: true
# external declares that the controller managers leave detection to swimlet (KEP-6371). auto infers it. Set it before you
# change them: see docs/operate/relaxed.md#leave-detection-to-swimlet.
livenessSource: auto
# The URLs of all controller managers, such as ["https://10.0.0.1:10257"], whose metrics name their liveness source.
# They need serving certificates from the cluster's CA. With a URL, the aggregators may get /metrics.
controllerMetrics: []

# Resource requests and limits: small (3 to 10 nodes), medium, or large (more than 1,000 nodes).
size: medium
# Number of aggregator replicas. Each needs its own node, so a cluster of one or two gets fewer. One is elected leader.
aggregators: 3
# Source of the mesh certificates: enrolment (built in), pod-certificates or spiffe. The last two have prerequisites;
# see components/NAME/kustomization.yaml.
certificates: enrolment

# Install PodMonitors and alert rules for the Prometheus operator, and a dashboard for the Grafana sidecar.
monitoring: false
# Extra labels for the PodMonitors and the PrometheusRule. kube-prometheus-stack requires {release: NAME}.
monitoringLabels: {}
# Where you publish docs/operate/alerts.md. The dashboard links to it, and each alert to its own heading there.
runbookUrl: ""

agent:
  # Host ports: UDP for the mesh, and TCP for health checks and metrics.
  ports:
    mesh: 10270
    admin: 10272
  # Replaces all requests and limits of `size`. Set a CPU request and no CPU limit: a starved agent answers probes late.
  resources: {}
  # How many agents a rollout replaces at once: a number or a percentage.
  maxUnavailable: 5%
  priorityClassName: system-node-critical

  # A node without an agent is not detected any faster. Label it swimlet.dev/agent=false, or it raises an alert.
  nodeSelector: {}
  # Applies in addition to the built-in affinity, which excludes Windows, Fargate and virtual nodes.
  affinity: {}
  # For heartbeat requests, the chart appends the toleration swimlet.dev/heartbeat, and limits an entry that tolerates
  # every NoExecute taint to 95 years.
  tolerations:
    - operator: Exists

  # Annotations of the DaemonSet.
  annotations: {}
  podLabels: {}
  podAnnotations: {}
  # Environment variables, such as SWIMLET_LOG_LEVEL. One with the name of a built-in variable replaces it.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  dnsConfig: {}
  # Merged into the built-in security contexts of the pod and the container.
  podSecurityContext: {}
  securityContext: {}

# Values without a comment work as they do for the agent.
aggregator:
  # Host ports: UDP for the mesh and enrolment, and TCP for health checks, metrics and `kubectl swimlet`.
  ports:
    mesh: 10271
    admin: 10273
  resources: {}
  priorityClassName: system-cluster-critical

  # required: run only on control-plane nodes. preferred: a rollout can move aggregators to workers.
  # auto: required if Helm finds a usable control-plane node for each replica. `helm template` and Argo CD cannot look.
  controlPlane: auto
  # Merged with kubernetes.io/os: linux.
  nodeSelector: {}
  # Applies in addition to the built-in affinity, which allows one aggregator per node and avoids spot nodes.
  affinity: {}
  tolerations:
    - key: node-role.kubernetes.io/control-plane
      operator: Exists
      effect: NoSchedule
    - key: CriticalAddonsOnly
      operator: Exists
  # Replaces the built-in constraint, which prefers different zones.
  topologySpreadConstraints: []

  # Annotations of the Deployment.
  annotations: {}
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  dnsConfig: {}
  podSecurityContext: {}
  securityContext: {}

# Releases the pods and volumes of a failed node once its machine is proven to be off. It does nothing until a
# NodeLivenessPolicy enables fencing: see docs/operate/fencing.md. Values without a comment work as for the aggregator.
fencer:
  enabled: false
  # The Secrets in swimlet's namespace that policies may name.
  secrets: [swimlet-fencing]
  # An image from Dockerfile.fence-agents. Empty uses `image`, which is enough for Redfish, Proxmox and HTTP.
  image: ""
  # Absolute paths of the fence agents that policies may run, such as /usr/sbin/fence_ipmilan.
  agents: []
  # Lets the fencer delete released Nodes, for policies that set deleteNodeAfterSeconds.
  deleteNodes: false
  resources: {}
  priorityClassName: system-cluster-critical

  # The node that runs a fencer can read the credentials of every fence device.
  nodeSelector: {}
  affinity: {}
  tolerations:
    - key: node-role.kubernetes.io/control-plane
      operator: Exists
      effect: NoSchedule
    - key: CriticalAddonsOnly
      operator: Exists
  topologySpreadConstraints: []

  annotations: {}
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  dnsConfig: {}
  podSecurityContext: {}
  securityContext: {}

# Tests the pod network from a pod on every node: see docs/operate/pod-network.md. Its findings are advisory. Values
# without a comment work as for the agent.
podNetwork:
  enabled: false
  # The first of two consecutive UDP ports, in the probe pods and on the hosts.
  port: 10275
  resources: {}
  maxUnavailable: 10%
  # Without a class, a probe preempts no pod and may stay Pending on a full node.
  priorityClassName: null

  nodeSelector: {}
  affinity: {}
  tolerations:
    - operator: Exists

  annotations: {}
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  dnsConfig: {}
  podSecurityContext: {}
  securityContext: {}

# Closes open connections to a dead node: see docs/operate/connections.md. Its pods run as root, with NET_ADMIN
# and SYS_ADMIN. Values without a comment work as for the agent.
connectionCleaner:
  enabled: false
  # observe only counts connections; enforce closes them.
  mode: observe
  # Server ports whose connections stay open, such as [2049, "6800-7568"]. A list replaces the default storage ports.
  sparedPorts: null
  # Where the container runtime mounts the pods' network namespaces.
  netnsDir: /var/run/netns
  ports:
    # UDP, on the aggregators' hosts.
    orders: 10277
    # TCP, on every host.
    admin: 10277
  resources: {}
  maxUnavailable: 10%
  priorityClassName: system-node-critical

  nodeSelector: {}
  affinity: {}
  tolerations:
    - operator: Exists

  annotations: {}
  podLabels: {}
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  dnsConfig: {}
  podSecurityContext: {}
  securityContext: {}
