# The fencer. It does nothing until a NodeLivenessPolicy enables fencing: see docs/operate/fencing.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/part-of: swimlet
resources:
  - fencer.yaml
  - fencer-rbac.yaml
  - fencer-secrets.yaml
  - fencer-admission.yaml
  - fencer-disruption.yaml
  - fencer-priority.yaml
