# One agent per node. Agents have no permissions and make no API requests.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: swimlet-agent
  namespace: swimlet-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: agent
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # No surge: two agents on one node would use the same name and ports.
      maxSurge: 0
      maxUnavailable: 5%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: swimlet
        app.kubernetes.io/component: agent
    spec:
      serviceAccountName: swimlet-agent
      automountServiceAccountToken: false
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 15
      tolerations:
        # Monitor every node, whatever its taints.
        - operator: Exists
          effect: NoSchedule
        - operator: Exists
          effect: PreferNoSchedule
        # 95 years. Heartbeat requests raise this value where admission has removed the next toleration.
        - operator: Exists
          effect: NoExecute
          tolerationSeconds: 3000000000
        # No node has this taint. The leader changes tolerationSeconds to request a heartbeat from the kubelet.
        - key: swimlet.dev/heartbeat
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 0
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              # Aggregators use the same labels to recognize Nodes without an agent.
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
          args: [agent]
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
            - name: SWIMLET_ADVERTISE
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIPs
            - name: SWIMLET_SEEDS
              value: swimlet-mesh:10271
            - name: SWIMLET_SEEDS_FILE
              value: /etc/swimlet-seeds/seeds
            - name: SWIMLET_API_SERVER
              value: kubernetes.default.svc:443
            - name: SWIMLET_STATE_DIR
              value: /var/lib/swimlet
            - name: SWIMLET_TOKEN_FILE
              value: /var/run/secrets/swimlet/token
            - name: SWIMLET_CA_FILE
              value: /var/run/secrets/swimlet/ca.crt
            - name: SWIMLET_PROOF_TOKEN_FILE
              value: /var/run/secrets/swimlet-proof/token
            - name: SWIMLET_LOG_FORMAT
              value: json
          ports:
            - name: mesh
              containerPort: 10270
              protocol: UDP
            - name: admin
              containerPort: 10272
              protocol: TCP
          # Over loopback, because a hardened kubelet may not connect to its node's own address.
          livenessProbe:
            httpGet:
              host: 127.0.0.1
              path: /livez
              port: admin
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              host: 127.0.0.1
              path: /readyz
              port: admin
            periodSeconds: 5
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
            limits:
              # No CPU limit: a throttled agent answers probes late and appears degraded.
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: state
              mountPath: /var/lib/swimlet
            - name: seeds
              mountPath: /etc/swimlet-seeds
              readOnly: true
            - name: identity
              mountPath: /var/run/secrets/swimlet
              readOnly: true
            - name: proof
              mountPath: /var/run/secrets/swimlet-proof
              readOnly: true
      volumes:
        - name: state
          emptyDir:
            sizeLimit: 16Mi
        # The aggregators' addresses, so that the agent joins without cluster DNS. It is a volume of its own because
        # other sources of certificates replace the next one.
        - name: seeds
          configMap:
            name: swimlet-ca
            optional: true
        - name: identity
          projected:
            defaultMode: 0440
            sources:
              # This pod-bound token identifies the node when the agent requests its certificate.
              - serviceAccountToken:
                  audience: swimlet-enrolment
                  expirationSeconds: 3600
                  path: token
              # The CA bundle that authenticates aggregators. The mount fails until the first aggregator has published
              # it. That is faster than an optional key: a kubelet retries a mount after 0.5 s at first, and
              # after 122 s at most, but refreshes one only every 60 to 90 s.
              - configMap:
                  name: swimlet-ca
                  items: [{ key: ca.crt, path: ca.crt }]
        # While node Leases are slow or off, the agent sends this token to its own kubelet. The kubelet can deny it only
        # while it reaches the API server. A kubelet accepts only the default audience.
        - name: proof
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken:
                  expirationSeconds: 3600
                  path: token
