# Jobs that a node's loss affects in different ways.
apiVersion: batch/v1
kind: Job
metadata: {name: strict, namespace: default}
spec:
  podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]}
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: trainer}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: gang, namespace: default}
spec:
  completionMode: Indexed
  completions: 2
  parallelism: 2
  backoffLimit: 0
  podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]}
  template:
    metadata: {labels: {app: gang}}
    spec:
      restartPolicy: Never
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: gang}}}
      containers: [{name: c, image: trainer}]
---
# One pod for each of a machine's eight GPUs, with the default backoffLimit of 6.
apiVersion: batch/v1
kind: Job
metadata: {name: eight, namespace: default}
spec:
  completionMode: Indexed
  completions: 8
  parallelism: 8
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: trainer}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: eight-tolerant, namespace: default}
spec:
  completionMode: Indexed
  completions: 8
  parallelism: 8
  podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]}
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: trainer}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: plain, namespace: default}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: trainer}]}}
