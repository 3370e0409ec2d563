# The default installation. It runs in observe mode and does not modify Nodes or Pods.
#
#   kubectl apply -k daemonset/
#
# daemonset/overlays has the variants. To set your image or to combine components, write your own
# kustomization: see docs/start.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - base
