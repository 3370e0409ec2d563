# The members' SPIFFE IDs. A member uses the first certificate it receives, so the pods must not match another
# ClusterSPIFFEID unless that one is a `fallback`.
apiVersion: spire.spiffe.io/v1alpha1
kind: ClusterSPIFFEID
metadata:
  name: swimlet-agent
spec:
  spiffeIDTemplate: spiffe://{{ .TrustDomain }}/node/{{ .PodSpec.NodeName }}
  namespaceSelector:
    matchLabels:
      kubernetes.io/metadata.name: swimlet-system
  podSelector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: agent
---
apiVersion: spire.spiffe.io/v1alpha1
kind: ClusterSPIFFEID
metadata:
  name: swimlet-aggregator
spec:
  spiffeIDTemplate: spiffe://{{ .TrustDomain }}/aggregator/{{ .PodSpec.NodeName }}
  namespaceSelector:
    matchLabels:
      kubernetes.io/metadata.name: swimlet-system
  podSelector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: aggregator
