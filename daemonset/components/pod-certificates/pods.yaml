# Patches both the agent DaemonSet and the aggregator Deployment.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: both
spec:
  template:
    spec:
      containers:
        - name: swimlet
          env:
            - name: SWIMLET_TOKEN_FILE
              $patch: delete
            # Certificate and key share one file, so they are replaced atomically.
            - name: SWIMLET_CERT_FILE
              value: /var/run/secrets/swimlet/member.pem
            - name: SWIMLET_KEY_FILE
              value: /var/run/secrets/swimlet/member.pem
            - name: SWIMLET_CA_FILE
              value: /var/run/secrets/swimlet/ca.crt
          volumeMounts:
            - name: identity
              mountPath: /var/run/secrets/swimlet
              readOnly: true
      volumes:
        - name: identity
          projected:
            defaultMode: 0440
            sources:
              - podCertificate:
                  signerName: swimlet.dev/member
                  keyType: ECDSAP256
                  credentialBundlePath: member.pem
              - clusterTrustBundle:
                  signerName: swimlet.dev/member
                  labelSelector: {}
                  path: ca.crt
