# Helm installs these definitions once and never upgrades them. Before `helm upgrade`, run:
#
#   kubectl apply --server-side --force-conflicts -k daemonset/crds
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - nodefences.yaml
  - nodelivenesspolicies.yaml
