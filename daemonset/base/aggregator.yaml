# Three aggregators, spread across zones and hosts. All track the cluster; only the elected leader marks nodes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: aggregator
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # No surge: with hostNetwork, a second pod on the same node could not bind its ports.
      maxSurge: 0
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: swimlet
        app.kubernetes.io/component: aggregator
    spec:
      serviceAccountName: swimlet-aggregator
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-cluster-critical
      terminationGracePeriodSeconds: 15
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
          effect: NoSchedule
        - key: CriticalAddonsOnly
          operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        nodeAffinity:
          # Only a preference, because managed clusters have no such nodes. components/control-plane requires them.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions:
                  - key: node-role.kubernetes.io/control-plane
                    operator: Exists
            # A cloud can reclaim all spot nodes at once. The scheduler scales weights to the best node's, so small
            # ones suffice, and leave the choice of control-plane nodes intact.
            #
            # Karpenter copies the heaviest preference that it can meet into a NodeClaim, where a cloud's own labels
            # can be forbidden. So it has a preference with only its own label.
            - weight: 2
              preference:
                matchExpressions:
                  - key: karpenter.sh/capacity-type
                    operator: In
                    values: [on-demand, reserved]
            - weight: 1
              preference:
                matchExpressions:
                  - key: karpenter.sh/capacity-type
                    operator: NotIn
                    values: [spot]
                  - key: eks.amazonaws.com/capacityType
                    operator: NotIn
                    values: [SPOT]
                  - key: cloud.google.com/gke-spot
                    operator: NotIn
                    values: ["true"]
                  - key: cloud.google.com/gke-preemptible
                    operator: NotIn
                    values: ["true"]
                  - key: kubernetes.azure.com/priority
                    operator: NotIn
                    values: [spot]
                  - key: kubernetes.azure.com/scalesetpriority
                    operator: NotIn
                    values: [spot]
                  - key: node.kubernetes.io/lifecycle
                    operator: NotIn
                    values: [spot]
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: swimlet
                  app.kubernetes.io/component: aggregator
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: swimlet
              app.kubernetes.io/component: aggregator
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
          args: [aggregator]
          env:
            - name: SWIMLET_CLUSTER_ID
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: cluster-id
            - name: SWIMLET_MODE
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: mode
            - name: SWIMLET_MODE_CONFIGMAP
              # A change to observe takes effect without a restart.
              value: swimlet
            - name: SWIMLET_PROFILE
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: profile
            - name: SWIMLET_NODE_MARK_DELAY
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: node-mark-delay
                  optional: true
            - name: SWIMLET_WAIT_FOR_NODE_SELECTORS
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: wait-for-node-selectors
                  optional: true
            - name: SWIMLET_HEARTBEAT_REQUESTS
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: heartbeat-requests
                  optional: true
            - name: SWIMLET_NODE_REQUESTS
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: node-requests
                  optional: true
            - name: SWIMLET_MARK_ENDPOINTS
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: mark-endpoints
                  optional: true
            - name: SWIMLET_RESTORE_PODS
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: restore-pods
                  optional: true
            - name: SWIMLET_MARK_HUNG_HOSTS
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: mark-hung-hosts
                  optional: true
            - name: SWIMLET_LIVENESS_SOURCE
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: liveness-source
                  optional: true
            - name: SWIMLET_CONTROLLER_METRICS
              valueFrom:
                configMapKeyRef:
                  name: swimlet
                  key: controller-metrics
                  optional: true
            - name: SWIMLET_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: SWIMLET_NAME
              # At most one aggregator runs per node, so it uses the node's name.
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: SWIMLET_ADVERTISE
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIPs
            - name: SWIMLET_SEEDS
              value: swimlet-mesh:10271
            - name: SWIMLET_SEEDS_CONFIGMAP
              value: swimlet-ca
            - name: SWIMLET_STATE_DIR
              # The pod's own tmpfs, which outlasts a container restart. An emptyDir would make `kubectl drain` fail.
              value: /dev/shm
            - name: SWIMLET_LEASE_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SWIMLET_LOG_FORMAT
              value: json
          ports:
            - name: mesh
              containerPort: 10271
              protocol: UDP
            - name: admin
              containerPort: 10273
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
              cpu: 200m
              memory: 128Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
