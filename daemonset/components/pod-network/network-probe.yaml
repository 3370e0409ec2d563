# One probe per node, in the pod network. It has no health checks: they would fail with the network that it tests.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: swimlet-network-probe
  namespace: swimlet-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: network-probe
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # No surge: two probes on one node would use the same name.
      maxSurge: 0
      maxUnavailable: 10%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: swimlet
        app.kubernetes.io/component: network-probe
        # No service mesh: its local proxy accepts every TCP connection, so an unreachable node would pass.
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
        kuma.io/sidecar-injection: disabled
      annotations:
        linkerd.io/inject: disabled
        consul.hashicorp.com/connect-inject: "false"
    spec:
      serviceAccountName: swimlet-network-probe
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 5
      tolerations:
        - operator: Exists
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              # The nodes that have an agent.
              - matchExpressions:
                  - key: type
                    operator: NotIn
                    values: [virtual-kubelet]
                  - key: eks.amazonaws.com/compute-type
                    operator: NotIn
                    values: [fargate]
                  - key: swimlet.dev/agent
                    operator: NotIn
                    values: ["false"]
                  - key: kubernetes.io/os
                    operator: In
                    values: [linux]
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: swimlet
          image: swimlet:0.7.0
          args: [network-probe]
          env:
            - name: SWIMLET_CLUSTER_ID
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: cluster-id
            - name: SWIMLET_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: SWIMLET_POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: SWIMLET_HOST_IPS
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIPs
            - name: SWIMLET_SEEDS
              value: swimlet-mesh:10275
            - name: SWIMLET_STATE_DIR
              value: /var/lib/swimlet
            - name: SWIMLET_TOKEN_FILE
              value: /var/run/secrets/swimlet/token
            - name: SWIMLET_CA_FILE
              value: /var/run/secrets/swimlet/ca.crt
            - name: SWIMLET_LOG_FORMAT
              value: json
          resources:
            requests:
              cpu: 5m
              memory: 24Mi
            limits:
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: state
              mountPath: /var/lib/swimlet
            - name: identity
              mountPath: /var/run/secrets/swimlet
              readOnly: true
      volumes:
        - name: state
          emptyDir:
            sizeLimit: 16Mi
        - name: identity
          projected:
            defaultMode: 0440
            sources:
              # This pod-bound token identifies the node when the probe requests its certificate.
              - serviceAccountToken:
                  audience: swimlet-enrolment
                  expirationSeconds: 3600
                  path: token
              # The CA bundle that authenticates aggregators. As an agent does, the pod waits for it.
              - configMap:
                  name: swimlet-ca
                  items: [{ key: ca.crt, path: ca.crt }]
