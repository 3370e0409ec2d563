apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: swimlet-agent
  namespace: swimlet-system
spec:
  template:
    spec:
      containers:
        - name: swimlet
          env:
            - name: SWIMLET_POD_NETWORK
              value: "true"
