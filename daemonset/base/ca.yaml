# The mesh CA. Both objects are installed empty and populated by the first aggregator; reapplying them keeps the data.
# Running aggregators restore an object that is emptied or deleted.
# Anyone who can read the Secret can impersonate any member, so only aggregators are granted access.
apiVersion: v1
kind: Secret
metadata:
  name: swimlet-ca
  namespace: swimlet-system
type: Opaque
---
# The CA certificates, which agents use to authenticate aggregators, and the aggregators' addresses.
apiVersion: v1
kind: ConfigMap
metadata:
  name: swimlet-ca
  namespace: swimlet-system
