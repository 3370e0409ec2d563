# Lets the fencer delete released Nodes: see docs/operate/fencing.md. It requires components/fencer.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/part-of: swimlet
resources:
  - fencer-node-deletion.yaml
