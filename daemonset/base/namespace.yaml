apiVersion: v1
kind: Namespace
metadata:
  name: swimlet-system
  labels:
    # hostNetwork requires "privileged". The pods run as non-root, with no capabilities and a read-only root filesystem.
    pod-security.kubernetes.io/enforce: privileged
