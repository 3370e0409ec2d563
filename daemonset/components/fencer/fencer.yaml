# Two fencers on different nodes. Only the elected leader acts.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: swimlet-fencer
  namespace: swimlet-system
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: swimlet
      app.kubernetes.io/component: fencer
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # A third pod would need a third node.
      maxSurge: 0
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: swimlet
        app.kubernetes.io/component: fencer
    spec:
      serviceAccountName: swimlet-fencer
      enableServiceLinks: false
      # The pause container then reaps the children of a fence agent that was killed after a timeout.
      shareProcessNamespace: true
      # The node's resolver, because the cluster's DNS pods may be on the failed node.
      dnsPolicy: Default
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
          # The node that runs a fencer can read the credentials of every fence device.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions:
                  - key: node-role.kubernetes.io/control-plane
                    operator: Exists
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: swimlet
                  app.kubernetes.io/component: fencer
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: swimlet
              app.kubernetes.io/component: fencer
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
          args: [fencer]
          # Fence agents, like all Python programs, keep temporary files here if /tmp is read-only. An emptyDir would
          # make `kubectl drain` fail.
          workingDir: /dev/shm
          env:
            - name: SWIMLET_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: SWIMLET_LEASE_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: SWIMLET_LOG_FORMAT
              value: json
          ports:
            - name: admin
              containerPort: 10274
              protocol: TCP
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 5
          resources:
            requests:
              cpu: 20m
              memory: 64Mi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: token
              mountPath: /var/run/secrets/swimlet
              readOnly: true
      volumes:
        # Authenticates the fencer to the aggregators. The API server does not accept this audience.
        - name: token
          projected:
            sources:
              - serviceAccountToken:
                  audience: swimlet
                  expirationSeconds: 600
                  path: token
