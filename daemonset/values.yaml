# The chart's settings. The manifests are in base/ and components/, which are shared with kustomize.

# No image is published yet. Build one and set it here.
image: swimlet:0.1.0
# Names of image pull Secrets in the release's namespace.
imagePullSecrets: []

# The trust domain of the mesh certificates. Use a unique value for each cluster.
clusterId: cluster.local
# observe only reports which nodes it would mark. enforce marks failed nodes Ready=Unknown and their pods NotReady.
mode: observe
# How long a node must be unreachable before it is marked: default (4 s), fast (1 s) or cautious (15 s).
profile: default
# When to ask a suspected node's kubelet for a heartbeat, by patching its agent pod: auto (in enforce mode), always or
# never. With always, observe mode reports what enforce mode would do.
heartbeatRequests: auto

# Resource requests and limits: small (3 to 10 nodes), medium, or large (more than 1,000 nodes).
size: medium
# Number of aggregator replicas. Each needs its own node. One is elected leader.
aggregators: 3
# Source of the mesh certificates: enrolment (built in), pod-certificates or spiffe. The last two have prerequisites;
# see components/NAME/kustomization.yaml.
certificates: enrolment

# Install PodMonitors and alert rules for the Prometheus operator, and a dashboard for the Grafana sidecar.
monitoring: false
# Extra labels for the PodMonitors and the PrometheusRule. kube-prometheus-stack requires {release: NAME}.
monitoringLabels: {}
