# For more than 1,000 nodes. Agents need no extra resources: each probes ten peers at any cluster size.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: aggregator.yaml
  - path: priority-level.yaml
