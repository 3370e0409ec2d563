# The connection cleaner: see docs/operate/connections.md. It requires the built-in CA.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/part-of: swimlet
resources:
  - connection-cleaner.yaml
  - connection-cleaner-account.yaml
patches:
  - path: aggregator.yaml
