# Sets every value of `agent` and `aggregator`.
commonLabels: { team: platform }
imagePullPolicy: Always
agent:
  <<: &both
    resources: { requests: { cpu: 1, memory: 1Gi } }
    priorityClassName: ""
    nodeSelector: { example.com/pool: "" }
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
            - matchExpressions: [{ key: rack, operator: In, values: [a] }]
            - matchExpressions: [{ key: edge, operator: Exists }]
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - { topologyKey: rack, labelSelector: { matchLabels: { app: noisy } } }
    tolerations:
      - { key: gpu, operator: Exists }
      - { key: spot, value: "yes", effect: NoExecute, tolerationSeconds: 30 }
    annotations: { example.com/owner: platform }
    podLabels: { tier: node }
    podAnnotations: { example.com/scrape: "true" }
    extraEnv:
      - { name: SWIMLET_LOG_FORMAT, value: text }
      - { name: LEVEL, value: debug }
      - { name: SWIMLET_LOG_LEVEL, value: $(LEVEL) }
    extraVolumes: [{ name: extra, emptyDir: {} }]
    extraVolumeMounts: [{ name: extra, mountPath: /extra }]
    dnsConfig: { options: [{ name: ndots, value: "3" }] }
    podSecurityContext: { runAsUser: 1000660000 }
    securityContext: { readOnlyRootFilesystem: false }
  ports: { mesh: 7000, admin: 7002 }
  maxUnavailable: 2
aggregator:
  <<: *both
  ports: { mesh: 7001, admin: 7003 }
  controlPlane: required
  topologySpreadConstraints:
    - { maxSkew: 1, topologyKey: rack, whenUnsatisfiable: ScheduleAnyway, labelSelector: { matchLabels: { tier: node } } }
