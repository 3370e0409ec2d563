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
          resources:
            requests:
              cpu: 25m
              memory: 32Mi
            limits:
              memory: 128Mi
