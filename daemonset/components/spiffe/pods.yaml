# Patches both the agent DaemonSet and the aggregator Deployment.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: both
spec:
  template:
    spec:
      initContainers:
        # swimlet exits and is restarted until this sidecar has written the certificate files.
        - name: spiffe-helper
          image: ghcr.io/spiffe/spiffe-helper:0.11.0
          args: [-config, /etc/spiffe-helper/helper.conf]
          restartPolicy: Always
          resources:
            requests:
              cpu: 5m
              memory: 16Mi
            limits:
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: identity
              mountPath: /var/run/secrets/swimlet
            - name: spiffe-helper
              mountPath: /etc/spiffe-helper
              readOnly: true
            - name: spiffe-workload-api
              mountPath: /spiffe-workload-api
              readOnly: true
      containers:
        - name: swimlet
          env:
            - name: SWIMLET_TOKEN_FILE
              $patch: delete
            - name: SWIMLET_CERT_FILE
              value: /var/run/secrets/swimlet/tls.crt
            - name: SWIMLET_KEY_FILE
              value: /var/run/secrets/swimlet/tls.key
            - name: SWIMLET_CA_FILE
              value: /var/run/secrets/swimlet/ca.crt
          volumeMounts:
            - name: identity
              mountPath: /var/run/secrets/swimlet
              readOnly: true
      volumes:
        - name: identity
          projected: null
          emptyDir:
            medium: Memory
            sizeLimit: 1Mi
        - name: spiffe-helper
          configMap:
            name: swimlet-spiffe-helper
        - name: spiffe-workload-api
          csi:
            driver: csi.spiffe.io
            readOnly: true
