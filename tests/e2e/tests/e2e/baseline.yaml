# An API server configuration with which Pod Security enforces `baseline` in namespaces without a label.
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults:
        enforce: baseline
      exemptions:
        namespaces: [kube-system]
