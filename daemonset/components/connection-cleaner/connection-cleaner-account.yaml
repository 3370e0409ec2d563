# Cleaners have no role. The account's name only tells an aggregator which kind of certificate to sign.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: swimlet-connection-cleaner
  namespace: swimlet-system
automountServiceAccountToken: false
