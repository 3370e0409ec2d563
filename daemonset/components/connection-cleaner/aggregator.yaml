apiVersion: apps/v1
kind: Deployment
metadata:
  name: swimlet-aggregator
  namespace: swimlet-system
spec:
  template:
    spec:
      containers:
        - name: swimlet
          env:
            - name: SWIMLET_CONNECTION_CLEANER
              value: "true"
