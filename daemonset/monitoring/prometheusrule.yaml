# Made by `cargo run -p swimlet-monitoring` from crates/monitoring/src/alerts.rs.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: swimlet
  namespace: swimlet-system
spec:
  groups:
    - name: swimlet
      rules:
        - alert: SwimletUnknownTakenBack
          expr: |-
            sum by (cluster) (increase(swimlet_notices_total{kind="taken_back"}[15m])) > 0
            and on (cluster)
            sum by (cluster) (
              swimlet_nodes{verdict="MeshCutOff"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: "swimlet wrote Ready=Unknown on a node whose kubelet lives"
            description: "The node's kubelet took it back, and still no peer reaches the node: the mesh does not see what the API server sees. Stop the writes first, then look."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletunknowntakenback"
        - alert: SwimletBrakeOn
          expr: |-
            max by (cluster, brake) (swimlet_brake_engaged{brake=~"minority|share"}) == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "Circuit breaker {{ $labels.brake }} is open: swimlet marks only nodes whose heartbeats have also stopped"
            description: "An aggregator sees half of the nodes or fewer (minority), or more than 55% would be marked (share). This is a large outage or a network partition. While the leader's breaker is open, it marks an unreachable node only after two heartbeat periods without a heartbeat."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletbrakeon"
        - alert: SwimletManyNodesFell
          expr: |-
            max by (cluster) (max_over_time(swimlet_brake_engaged{brake="graded"}[5m])) == 1
          labels:
            severity: critical
          annotations:
            summary: "More than a tenth of the nodes fell silent within a minute"
            description: "A rack, a zone or the network between the nodes has failed. swimlet writes these nodes only as far as every other zone confirms it."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
        - alert: SwimletCoveredByNone
          expr: |-
            max by (cluster) (swimlet_brake_engaged{brake="covered-by-none"}) == 1
          labels:
            severity: critical
          annotations:
            summary: "More than half of the agents shut down within 5 minutes"
            description: "The DaemonSet was deleted or a rollout is failing. swimlet no longer marks the nodes of these agents based on peer probes. Nodes that still have an agent can be marked, and Kubernetes' own detection is unaffected."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletcoveredbynone"
        - alert: SwimletUnsafeLeases
          expr: |-
            max by (cluster) (
              swimlet_unsafe_leases
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) == 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "Kubelets renew their Leases more slowly than the controller manager expects"
            description: "Live nodes go Unknown by Kubernetes' own detection and come back, again and again, and their pods leave their Services meanwhile. Every controller manager needs a longer grace period before any kubelet gets slower Leases."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletunsafeleases"
        - alert: SwimletWriterStalled
          expr: |-
            sum by (cluster) (
              swimlet_nodes{verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
            and on (cluster)
            sum by (cluster) (
              increase(swimlet_decisions_total{verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"}[5m])
            ) > 0
            unless on (cluster)
            sum by (cluster) (
              increase(swimlet_condition_writes_total{outcome=~"written|would_write|superseded|gone"}[5m])
            ) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "Nodes were judged dead, and none was written for 5 minutes"
            description: "The judge decides and nothing comes of it: the leader cannot write to the API server."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletwriterstalled"
        - alert: SwimletTwoLeaders
          expr: |-
            sum by (cluster) (swimlet_aggregator_leader) > 1
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} aggregators take themselves for the leader"
            description: "Only one may hold the Lease. Preconditions keep a stale leader's writes from landing, but this must not be."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimlettwoleaders"
        - alert: SwimletCertificateExpired
          expr: |-
            count by (cluster) (swimlet_certificate_expiry_timestamp_seconds - time() <= 0)
          labels:
            severity: critical
          annotations:
            summary: "The certificates of {{ $value }} members have expired"
            description: "No peer takes a new link from them. Their open links stay, so the mesh thins out with each restart."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpired"
        - alert: SwimletNoLeader
          expr: |-
            count by (cluster) (swimlet_build_info)
            unless on (cluster)
            sum by (cluster) (swimlet_aggregator_leader) > 0
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: "No aggregator leads: swimlet writes nothing"
            description: "swimlet is silent, and a dead node is found by Kubernetes' own detection alone, after 40 to 60 s."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletnoleader"
        - alert: SwimletAggregatorsMissing
          expr: |-
            count by (cluster) (swimlet_aggregator_leader) < 2
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "One aggregator is left: nobody takes over from it"
            description: "Three are meant to run. The next failure leaves the cluster to Kubernetes' own detection."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletaggregatorsmissing"
        - alert: SwimletAbsent
          expr: |-
            absent(swimlet_build_info)
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Prometheus scrapes nothing of swimlet"
            description: "swimlet does not run, or Prometheus does not find it. No other alert of swimlet can fire."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletabsent"
        - alert: SwimletWritesFailing
          expr: |-
            sum by (cluster) (increase(swimlet_condition_writes_total{outcome="failed"}[10m])) > 3
          labels:
            severity: warning
          annotations:
            summary: "{{ printf \"%.0f\" $value }} writes of Ready=Unknown failed within 10 minutes"
            description: "The API server refuses them, or their fate is in doubt. The judge decides anew each time."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletwritesfailing"
        - alert: SwimletWritesWithheld
          expr: |-
            sum by (cluster) (
              swimlet_nodes{verdict="Withheld"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} silent nodes are not written, on purpose"
            description: "A brake, a pause, or stale reads of the API server keep swimlet from writing them."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletwriteswithheld"
        - alert: SwimletNodesUnreported
          expr: |-
            max by (cluster) (
              swimlet_nodes_unreported
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Nobody has written the Ready condition of {{ $value }} nodes for over 20 minutes"
            description: "A live kubelet writes it every 7.5 minutes at the latest, and whoever watches it writes Unknown when it is dead. Neither has happened: a detector has stalled, and the nodes may be dead with their pods in their Services."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletnodesunreported"
        - alert: SwimletMembersMissing
          expr: |-
            max by (cluster) (
              swimlet_mesh_members{state="alive"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            )
            < on (cluster) 0.9 * sum by (cluster) (
              swimlet_nodes{verdict!="Unmonitored"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            )
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The mesh has {{ $value }} live members, more than a tenth fewer than there are nodes"
            description: "Nodes that had an agent have none in the mesh. Each of them is one witness less, and is itself watched by its kubelet's port alone."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmembersmissing"
        - alert: SwimletAgentMissing
          expr: |-
            sum by (cluster) (
              swimlet_nodes{verdict="AgentMissing"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The agents of {{ $value }} live nodes do not answer"
            description: "Their kubelets answer, their agents do not: killed, starved, or behind a firewall that closes the mesh port. These nodes are covered by direct checks alone."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletagentmissing"
        - alert: SwimletAgentLeft
          expr: |-
            sum by (cluster) (
              swimlet_nodes{verdict="Left"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "The agents of {{ $value }} nodes said goodbye and did not come back"
            description: "They stopped on purpose. These nodes are covered by direct checks of their kubelets alone."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletagentleft"
        - alert: SwimletMeshCutOff
          expr: |-
            sum by (cluster) (
              swimlet_nodes{verdict="MeshCutOff"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "No peer reaches {{ $value }} nodes whose kubelets reach the API server"
            description: "Their network to the other nodes is broken, their network to the API server is not. swimlet does not write them; their pods are probably not reached either."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmeshcutoff"
        - alert: SwimletUnverifiable
          expr: |-
            sum by (cluster) (
              swimlet_nodes{verdict="Unverifiable"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            ) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} silent nodes cannot be verified"
            description: "Too few hosts ever reached them for their silence to count. swimlet does not write them; Kubernetes' own detection does."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletunverifiable"
        - alert: SwimletKubeletsOutOfReach
          expr: |-
            max by (cluster) (
              swimlet_baseline_paths
              and on (cluster, instance) swimlet_aggregator_leader == 1
            )
            < on (cluster) 0.9 * sum by (cluster) (
              swimlet_nodes{verdict="Alive"}
              and on (cluster, instance) swimlet_aggregator_leader == 1
            )
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The aggregator that leads reaches only {{ $value }} kubelets, more than a tenth fewer than there are live nodes"
            description: "TCP 10250 is closed between it and the others. If one of them dies, its silent port proves nothing: fewer witnesses, and more nodes that cannot be verified."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletkubeletsoutofreach"
        - alert: SwimletManyCutOffFromApi
          expr: |-
            sum by (cluster) (increase(swimlet_notices_total{kind="api_cut_off_many"}[15m])) > 0
          labels:
            severity: warning
          annotations:
            summary: "Many nodes say that they cannot reach the API server"
            description: "So many say so at once that it is the control plane or the way to it, and not they. swimlet writes none of them."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmanycutofffromapi"
        - alert: SwimletViewsDiffer
          expr: |-
            max by (cluster) (swimlet_mesh_members{state="alive"})
            - min by (cluster) (swimlet_mesh_members{state="alive"})
            > clamp_min(0.02 * max by (cluster) (swimlet_mesh_members{state="alive"}), 2)
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "Members differ by {{ $value }} in how many they see alive"
            description: "The mesh is split, or news does not reach some of its members."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletviewsdiffer"
        - alert: SwimletMembersStarved
          expr: |-
            count by (cluster) (swimlet_mesh_local_health > 4)
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} members are too sick for their word to count"
            description: "Their own probes fail though others' do not: starved of CPU, or on a lossy network. They accuse nobody, and are no witnesses."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmembersstarved"
        - alert: SwimletCertificateExpiresSoon
          expr: |-
            count by (cluster) (
              swimlet_certificate_expiry_timestamp_seconds - time() < 24 * 3600
              and swimlet_certificate_lifetime_seconds > 48 * 3600
            )
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "The certificates of {{ $value }} members expire within a day"
            description: "They were not renewed. Changed files are taken up without a restart."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpiressoon"
        - alert: SwimletApiErrors
          expr: |-
            sum by (cluster) (rate(swimlet_api_requests_total{code=~"429|500|502|503|504|none|other"}[5m]))
            / sum by (cluster) (rate(swimlet_api_requests_total[5m]))
            > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value | humanizePercentage }} of swimlet's requests to the API server fail"
            description: "They are throttled, meet an unavailable server, or stay unanswered. While they do, swimlet trusts no silence of heartbeats."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletapierrors"
        - alert: SwimletRestartLoop
          expr: |-
            count by (cluster) (changes(swimlet_start_time_seconds[30m]) >= 3)
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} members restart again and again"
            description: "Each of them started at least three times within half an hour."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletrestartloop"
        - alert: SwimletQueueOverflow
          expr: |-
            sum by (cluster, queue) (increase(swimlet_queue_dropped_total[10m])) > 0
          for: 15m
          labels:
            severity: info
          annotations:
            summary: "The queue {{ $labels.queue }} keeps overflowing"
            description: "A bounded queue drops what exceeds it, as it should; that it does so for a quarter of an hour says that the member is overloaded."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletqueueoverflow"
        - alert: SwimletVersionSkew
          expr: |-
            count by (cluster) (count by (cluster, version) (swimlet_build_info)) > 1
          for: 6h
          labels:
            severity: info
          annotations:
            summary: "{{ $value }} versions of swimlet run side by side"
            description: "A roll-out has stopped on its way. Versions next to each other work together; do not leave it so."
            runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletversionskew"
