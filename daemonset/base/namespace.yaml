apiVersion: v1
kind: Namespace
metadata:
  name: swimlet-system
  labels:
    # hostNetwork requires "privileged". Only the optional connection cleaner runs as root or has capabilities.
    pod-security.kubernetes.io/enforce: privileged
