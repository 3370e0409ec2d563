# Lower resource requests and limits for clusters of 3 to 10 nodes.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: agent.yaml
  - path: aggregator.yaml
