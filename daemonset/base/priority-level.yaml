# A dedicated API priority level, so that a busy API server does not stall failure detection. It has a file of its own
# because the component `large` patches it, and the chart patches whole files.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: swimlet
spec:
  type: Limited
  limited:
    # 24 of an API server's default 600 seats: enough to mark a third of 1,000 nodes. See docs/scale.md.
    nominalConcurrencyShares: 10
    # Lent seats return only every 10 s, which is too late for a mass failure.
    lendablePercent: 0
    limitResponse:
      type: Queue
      queuing:
        # One request occupies at most seats / handSize seats. A large hand keeps a patch with many watchers narrow, so
        # that more run at once.
        queues: 16
        handSize: 12
        queueLengthLimit: 50
