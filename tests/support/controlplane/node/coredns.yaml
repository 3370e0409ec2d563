# Cluster DNS. src/control_plane/addons.rs fills in the words in capitals.
apiVersion: v1
kind: ServiceAccount
metadata: { name: coredns, namespace: kube-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: coredns }
rules:
  - { apiGroups: [""], resources: [namespaces, pods, services], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: coredns }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: coredns }
subjects: [{ kind: ServiceAccount, name: coredns, namespace: kube-system }]
---
apiVersion: v1
kind: ConfigMap
metadata: { name: coredns, namespace: kube-system }
data:
  # The TTL and the cache are kubeadm's.
  Corefile: |
    .:53 {
      errors
      ready
      kubernetes cluster.local in-addr.arpa ip6.arpa {
        ttl 30
      }
      cache 30 {
        disable success cluster.local
        disable denial cluster.local
      }
    }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: coredns, namespace: kube-system }
spec:
  selector: { matchLabels: { k8s-app: kube-dns } }
  template:
    metadata: { labels: { k8s-app: kube-dns } }
    spec:
      serviceAccountName: coredns
      dnsPolicy: Default
      # Fixed nodes, so that a test knows whether it takes DNS away.
      nodeSelector: { DNS_LABEL: "true" }
      tolerations: [{ operator: Exists }]
      containers:
        - name: coredns
          image: BUSYBOX_IMAGE
          # From the host, which spares every node the import of a large image.
          command: [/coredns, -conf, /etc/coredns/Corefile]
          readinessProbe: { httpGet: { path: /ready, port: 8181 }, periodSeconds: 5 }
          volumeMounts:
            - { name: config, mountPath: /etc/coredns }
            - { name: program, mountPath: /coredns, readOnly: true }
      volumes:
        - { name: config, configMap: { name: coredns } }
        - { name: program, hostPath: { path: COREDNS_PROGRAM, type: File } }
---
apiVersion: v1
kind: Service
metadata: { name: kube-dns, namespace: kube-system }
spec:
  clusterIP: DNS_ADDRESS
  selector: { k8s-app: kube-dns }
  ports:
    - { name: dns, port: 53, protocol: UDP }
    - { name: dns-tcp, port: 53, protocol: TCP }
