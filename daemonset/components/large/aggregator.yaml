# Each aggregator is connected to a third of the agents, or to all of them if it is the last one; see docs/scale.md.
# When a zone fails, it opens thousands of connections, at up to 1 ms of CPU time each.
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
              cpu: "1"
              memory: 512Mi
            limits:
              memory: 2Gi
