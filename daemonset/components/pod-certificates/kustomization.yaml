# Use Kubernetes pod certificates instead of swimlet's enrolment and CA.
#
# Pod certificates and trust bundles are available in Kubernetes 1.37. In 1.35 and 1.36 they require the feature gates
# PodCertificateRequest, ClusterTrustBundle and ClusterTrustBundleProjection.
#
# You must provide a signer. Kubernetes has none that identifies a node; its only reserved signer,
# kubernetes.io/kube-apiserver-client-pod, is not implemented. Yours must handle PodCertificateRequests for
# swimlet.dev/member and issue certificates for both client and server authentication. Each has one URI SAN, built from
# the request and the ConfigMap's cluster-id:
#
#   serviceAccountName swimlet-agent        spiffe://CLUSTER-ID/node/NODE-NAME
#   serviceAccountName swimlet-aggregator   spiffe://CLUSTER-ID/aggregator/NODE-NAME
#
# It must sign only for these two ServiceAccounts in swimlet-system, and publish its CA as a ClusterTrustBundle with the
# same signer name.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: pods.yaml
    target:
      kind: DaemonSet|Deployment
      name: swimlet-(agent|aggregator)
