# Enforce mode: swimlet marks failed nodes and their pods. Run observe mode (daemonset/) for a week first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/enforce
