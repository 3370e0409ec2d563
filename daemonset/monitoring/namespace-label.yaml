# Makes the alerts' label `namespace` follow a kustomization's `namespace`.
namespace:
  - kind: PrometheusRule
    path: spec/groups/rules/labels/namespace
