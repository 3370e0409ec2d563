# Use certificates from SPIRE instead of swimlet's enrolment and CA.
#
# Requires SPIRE, its controller manager and the SPIFFE CSI driver. Set `cluster-id` in the swimlet ConfigMap to the
# trust domain. If the controller manager watches only one class, add `className` to both ClusterSPIFFEIDs.
#
# cert-manager's csi-driver-spiffe does not work: its certificates identify a ServiceAccount, not a node.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/part-of: swimlet
resources:
  - identities.yaml
  - helper.yaml
patches:
  - path: pods.yaml
    target:
      kind: DaemonSet|Deployment
      name: swimlet-(agent|aggregator)
