# Enforce mode: swimlet marks failed nodes and their pods. Run observe mode for a week first.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: config.yaml
