# One connection cleaner per node. Cleaners make no API requests.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: swimlet-connection-cleaner
  namespace: swimlet-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: connection-cleaner
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # No surge: two cleaners on one node would use the same name.
      maxSurge: 0
      maxUnavailable: 10%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: swimlet
        app.kubernetes.io/component: connection-cleaner
    spec:
      serviceAccountName: swimlet-connection-cleaner
      automountServiceAccountToken: false
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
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
        # A container gets its added capabilities only as root.
        runAsUser: 0
        runAsGroup: 0
        # SELinux does not let the default type, container_t, close sockets.
        seLinuxOptions:
          type: spc_t
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: swimlet
          image: swimlet:0.7.0
          args: [connection-cleaner]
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
            - name: SWIMLET_CLEANER_MODE
              value: observe
            - name: SWIMLET_NETNS_DIR
              value: /host/netns
            - name: SWIMLET_HOST_IPS
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIPs
            - name: SWIMLET_SEEDS
              value: swimlet-mesh:10277
            - name: SWIMLET_SEEDS_FILE
              value: /var/run/secrets/swimlet/seeds
            - name: SWIMLET_STATE_DIR
              value: /var/lib/swimlet
            - name: SWIMLET_TOKEN_FILE
              value: /var/run/secrets/swimlet/token
            - name: SWIMLET_CA_FILE
              value: /var/run/secrets/swimlet/ca.crt
            - name: SWIMLET_LOG_FORMAT
              value: json
          ports:
            - name: admin
              containerPort: 10277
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
              # On a busy node, a sweep competes with the clients that it has just woken.
              cpu: 100m
              memory: 24Mi
            limits:
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # NET_ADMIN closes sockets and deletes conntrack entries. SYS_ADMIN enters the pods' network namespaces.
              add: [NET_ADMIN, SYS_ADMIN]
          volumeMounts:
            - name: state
              mountPath: /var/lib/swimlet
            - name: identity
              mountPath: /var/run/secrets/swimlet
              readOnly: true
            - name: netns
              mountPath: /host/netns
              readOnly: true
              # The namespaces of later pods must appear, and those of deleted pods must go.
              mountPropagation: HostToContainer
            - name: sys-fs
              mountPath: /run/host/sys/fs
              readOnly: true
              recursiveReadOnly: IfPossible
      volumes:
        - name: netns
          hostPath:
            # The path that container runtimes use. On older Talos it is not /run/netns.
            path: /var/run/netns
            type: DirectoryOrCreate
        - name: sys-fs
          hostPath:
            # For Cilium's maps in /sys/fs/bpf. A mount of that path would fail on a host that lacks it.
            path: /sys/fs
            type: Directory
        - name: state
          emptyDir:
            sizeLimit: 16Mi
        - name: identity
          projected:
            defaultMode: 0440
            sources:
              # This pod-bound token identifies the node when the cleaner requests its certificate.
              - serviceAccountToken:
                  audience: swimlet-enrolment
                  expirationSeconds: 3600
                  path: token
              # The CA bundle that authenticates aggregators. As an agent does, the pod waits for it.
              - configMap:
                  name: swimlet-ca
                  items: [{ key: ca.crt, path: ca.crt }]
              # The aggregators' addresses.
              - configMap:
                  name: swimlet-ca
                  optional: true
                  items: [{ key: seeds, path: seeds }]
