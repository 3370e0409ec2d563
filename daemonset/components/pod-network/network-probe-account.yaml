# Probes have no role. The account's name only tells the leader which kind of certificate to sign.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: swimlet-network-probe
  namespace: swimlet-system
automountServiceAccountToken: false
