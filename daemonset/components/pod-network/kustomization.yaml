# Pod-network monitoring: see docs/operate/pod-network.md. It requires the built-in CA.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
labels:
  - pairs:
      app.kubernetes.io/part-of: swimlet
resources:
  - network-probe.yaml
  - network-probe-account.yaml
patches:
  - path: agent.yaml
  - path: aggregator.yaml
