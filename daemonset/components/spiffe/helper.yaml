# spiffe-helper writes the certificate from SPIRE to files and renews them before expiry.
apiVersion: v1
kind: ConfigMap
metadata:
  name: swimlet-spiffe-helper
  namespace: swimlet-system
data:
  helper.conf: |
    agent_address = "/spiffe-workload-api/spire-agent.sock"
    cert_dir = "/var/run/secrets/swimlet"
    svid_file_name = "tls.crt"
    svid_key_file_name = "tls.key"
    svid_bundle_file_name = "ca.crt"
