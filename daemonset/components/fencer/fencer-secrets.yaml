# The Secrets that a policy may name. They are listed, because this namespace also has the key of the mesh CA.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: swimlet-fencer-secrets
  namespace: swimlet-system
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [swimlet-fencing]
    verbs: [get]
