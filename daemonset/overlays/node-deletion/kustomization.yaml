# The default installation, with a fencer that may delete released Nodes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/fencer
  - ../../components/node-deletion
