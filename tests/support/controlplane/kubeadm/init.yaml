# kubeadm's defaults, except for what the test cluster needs. src/control_plane/kubeadm.rs fills in the words in capitals.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: VERSION
controlPlaneEndpoint: ENDPOINT
networking: { serviceSubnet: SERVICE_NETWORK }
apiServer:
  extraArgs:
    - { name: token-auth-file, value: /rig/tokens.csv }
    - { name: audit-policy-file, value: /rig/audit-policy.json }
    - { name: audit-log-path, value: /rig/audit.log }
    - { name: audit-log-maxsize, value: "10000" }
  extraVolumes: [{ name: rig, hostPath: FOLDER, mountPath: /rig }]
etcd: { local: { extraArgs: [{ name: unsafe-no-fsync, value: "true" }] } }
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
imageGCHighThresholdPercent: 100
evictionHard: { nodefs.available: 0%, imagefs.available: 0% }
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clusterCIDR: POD_NETWORK
oomScoreAdj: 0
# Keep this. The table's size is a setting of the whole machine, and the privileged pod can change it.
conntrack: { maxPerCore: 0 }
