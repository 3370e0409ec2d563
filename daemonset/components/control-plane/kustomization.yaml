# Run aggregators only on control-plane nodes. The cluster needs one such node for each replica.
#
# The default only prefers them, which does not survive a rollout: a new pod is scheduled while the old one still holds
# its node's ports, so it goes to a worker. With this component it waits for that node.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: aggregator.yaml
