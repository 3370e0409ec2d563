# Members discover the mesh through this Service. It publishes not-ready addresses because an aggregator becomes ready
# only after it has joined the mesh.
apiVersion: v1
kind: Service
metadata:
  name: swimlet-mesh
  namespace: swimlet-system
spec:
  clusterIP: None
  # Members advertise every address of their host.
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: swimlet
    app.kubernetes.io/component: aggregator
  ports:
    - name: mesh
      port: 10271
      protocol: UDP
