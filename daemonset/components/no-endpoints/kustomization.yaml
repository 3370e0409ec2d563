# swimlet leaves EndpointSlices to the controller manager, and has no permission to change them.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: config.yaml
  - patch: |-
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRole
      metadata:
        name: swimlet-endpoints
  - patch: |-
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRoleBinding
      metadata:
        name: swimlet-endpoints
