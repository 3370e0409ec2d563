# Made by `cargo run -p swimlet-monitoring` from crates/monitoring/src/alerts.rs.
rule_files:
  - alerts.yaml
evaluation_interval: 30s
tests:
  - name: "SwimletUnknownTakenBack: a kubelet takes one back, and no peer reaches it"
    interval: 30s
    input_series:
      - series: "swimlet_notices_total{cluster=\"east\",instance=\"a\",kind=\"taken_back\"}"
        values: "0x10 1x30"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"MeshCutOff\"}"
        values: "0x10 1x30"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletUnknownTakenBack
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
            exp_annotations:
              summary: "swimlet wrote Ready=Unknown on a node whose kubelet lives"
              description: "The node's kubelet took it back, and still no peer reaches the node: the mesh does not see what the API server sees. Stop the writes first, then look."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletunknowntakenback"
  - name: "SwimletUnknownTakenBack: a dead node's kubelet is back before its agent"
    interval: 30s
    input_series:
      - series: "swimlet_notices_total{cluster=\"east\",instance=\"a\",kind=\"taken_back\"}"
        values: "0x10 1x30"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"MeshCutOff\"}"
        values: "0x10 1x2 0x30"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletUnknownTakenBack
        exp_alerts: []
  - name: "SwimletBrakeOn: one aggregator sees a minority"
    interval: 30s
    input_series:
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"a\",brake=\"minority\"}"
        values: "0x4 1x20"
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"b\",brake=\"minority\"}"
        values: "0x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletBrakeOn
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
              brake: "minority"
            exp_annotations:
              summary: "Circuit breaker minority is open: swimlet marks only nodes whose heartbeats have also stopped"
              description: "An aggregator sees half of the nodes or fewer (minority), or more than 55% would be marked (share). This is a large outage or a network partition. While the leader's breaker is open, it marks an unreachable node only after two heartbeat periods without a heartbeat."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletbrakeon"
  - name: "SwimletBrakeOn: on for a scrape, and other brakes"
    interval: 30s
    input_series:
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"a\",brake=\"minority\"}"
        values: "0x4 1 0x20"
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"a\",brake=\"graded\"}"
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletBrakeOn
        exp_alerts: []
  - name: "SwimletManyNodesFell: a rack falls, and the minute is over"
    interval: 30s
    input_series:
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"a\",brake=\"graded\"}"
        values: "0x4 1x2 0x20"
    alert_rule_test:
      - eval_time: 6m
        alertname: SwimletManyNodesFell
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
            exp_annotations:
              summary: "More than a tenth of the nodes fell silent within a minute"
              description: "A rack, a zone or the network between the nodes has failed. swimlet writes these nodes only as far as every other zone confirms it."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
  - name: "SwimletManyNodesFell: that was a while ago"
    interval: 30s
    input_series:
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"a\",brake=\"graded\"}"
        values: "0x4 1x2 0x40"
    alert_rule_test:
      - eval_time: 12m
        alertname: SwimletManyNodesFell
        exp_alerts: []
  - name: "SwimletCoveredByNone: the agents were deleted"
    interval: 30s
    input_series:
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"a\",brake=\"covered-by-none\"}"
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletCoveredByNone
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
            exp_annotations:
              summary: "More than half of the agents shut down within 5 minutes"
              description: "The DaemonSet was deleted or a rollout is failing. swimlet no longer marks the nodes of these agents based on peer probes. Nodes that still have an agent can be marked, and Kubernetes' own detection is unaffected."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletcoveredbynone"
  - name: "SwimletCoveredByNone: agents are rolled"
    interval: 30s
    input_series:
      - series: "swimlet_brake_engaged{cluster=\"east\",instance=\"a\",brake=\"covered-by-none\"}"
        values: "0x20"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Left\"}"
        values: "0x4 3x16"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletCoveredByNone
        exp_alerts: []
  - name: "SwimletUnsafeLeases: the leader has seen two flaps"
    interval: 30s
    input_series:
      - series: "swimlet_unsafe_leases{cluster=\"east\",instance=\"a\"}"
        values: "0x4 1x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x240"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletUnsafeLeases
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
            exp_annotations:
              summary: "Kubelets renew their Leases more slowly than the controller manager expects"
              description: "Live nodes go Unknown by Kubernetes' own detection and come back, again and again, and their pods leave their Services meanwhile. Every controller manager needs a longer grace period before any kubelet gets slower Leases."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletunsafeleases"
  - name: "SwimletUnsafeLeases: only a follower remembers them"
    interval: 30s
    input_series:
      - series: "swimlet_unsafe_leases{cluster=\"east\",instance=\"a\"}"
        values: "0x24"
      - series: "swimlet_unsafe_leases{cluster=\"east\",instance=\"b\"}"
        values: "1x24"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x240"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletUnsafeLeases
        exp_alerts: []
  - name: "SwimletWriterStalled: decided, refused and tried again"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Unreachable\"}"
        values: "0x4 1x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_decisions_total{cluster=\"east\",instance=\"a\",verdict=\"Unreachable\"}"
        values: "0x4 1x20"
      - series: "swimlet_condition_writes_total{cluster=\"east\",instance=\"a\",outcome=\"written\"}"
        values: "7x24"
      - series: "swimlet_condition_writes_total{cluster=\"east\",instance=\"a\",outcome=\"failed\"}"
        values: "0x4 1+1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWriterStalled
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
            exp_annotations:
              summary: "Nodes were judged dead, and none was written for 5 minutes"
              description: "The judge decides and nothing comes of it: the leader cannot write to the API server."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletwriterstalled"
  - name: "SwimletWriterStalled: decided and written; in another cluster nodes live"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Unreachable\"}"
        values: "0x4 1x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_decisions_total{cluster=\"east\",instance=\"a\",verdict=\"Unreachable\"}"
        values: "0x4 1x20"
      - series: "swimlet_condition_writes_total{cluster=\"east\",instance=\"a\",outcome=\"written\"}"
        values: "7x4 8x20"
      - series: "swimlet_decisions_total{cluster=\"west\",instance=\"c\",verdict=\"Alive\"}"
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWriterStalled
        exp_alerts: []
  - name: "SwimletWriterStalled: decided, and taken back while it waited"
    interval: 30s
    input_series:
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Unreachable\"}"
        values: "0x4 1 0x20"
      - series: "swimlet_decisions_total{cluster=\"east\",instance=\"a\",verdict=\"Unreachable\"}"
        values: "0x4 1x20"
      - series: "swimlet_condition_writes_total{cluster=\"east\",instance=\"a\",outcome=\"written\"}"
        values: "7x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWriterStalled
        exp_alerts: []
  - name: "SwimletTwoLeaders: two lead"
    interval: 30s
    input_series:
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletTwoLeaders
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
            exp_annotations:
              summary: "2 aggregators take themselves for the leader"
              description: "Only one may hold the Lease. Preconditions keep a stale leader's writes from landing, but this must not be."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimlettwoleaders"
  - name: "SwimletTwoLeaders: a takeover seen in one scrape, and a leader in each cluster"
    interval: 30s
    input_series:
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x5 0x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x4 1x20"
      - series: "swimlet_aggregator_leader{cluster=\"west\",instance=\"c\"}"
        values: "1x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletTwoLeaders
        exp_alerts: []
  - name: "SwimletCertificateExpired: one of two has expired"
    interval: 30s
    input_series:
      - series: "swimlet_certificate_expiry_timestamp_seconds{cluster=\"east\",instance=\"a\"}"
        values: "60x20"
      - series: "swimlet_certificate_expiry_timestamp_seconds{cluster=\"east\",instance=\"b\"}"
        values: "259200x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletCertificateExpired
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: "east"
            exp_annotations:
              summary: "The certificates of 1 members have expired"
              description: "No peer takes a new link from them. Their open links stay, so the mesh thins out with each restart."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpired"
  - name: "SwimletCertificateExpired: soon is not yet"
    interval: 30s
    input_series:
      - series: "swimlet_certificate_expiry_timestamp_seconds{cluster=\"east\",instance=\"a\"}"
        values: "600x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletCertificateExpired
        exp_alerts: []
  - name: "SwimletNoLeader: agents run, no aggregator leads"
    interval: 30s
    input_series:
      - series: "swimlet_build_info{cluster=\"east\",instance=\"n1\",role=\"agent\",version=\"0.1.0\"}"
        values: "1x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x240"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletNoLeader
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "No aggregator leads: swimlet writes nothing"
              description: "swimlet is silent, and a dead node is found by Kubernetes' own detection alone, after 40 to 60 s."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletnoleader"
  - name: "SwimletNoLeader: a takeover"
    interval: 30s
    input_series:
      - series: "swimlet_build_info{cluster=\"east\",instance=\"n1\",role=\"agent\",version=\"0.1.0\"}"
        values: "1x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x6 0x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x8 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletNoLeader
        exp_alerts: []
  - name: "SwimletAggregatorsMissing: two of three are gone"
    interval: 30s
    input_series:
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAggregatorsMissing
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "One aggregator is left: nobody takes over from it"
              description: "Three are meant to run. The next failure leaves the cluster to Kubernetes' own detection."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletaggregatorsmissing"
  - name: "SwimletAggregatorsMissing: one of three is gone"
    interval: 30s
    input_series:
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAggregatorsMissing
        exp_alerts: []
  - name: "SwimletAbsent: nothing is scraped"
    interval: 30s
    input_series:
      - series: "up{job=\"other\"}"
        values: "1x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAbsent
        exp_alerts:
          - exp_labels:
              severity: warning
            exp_annotations:
              summary: "Prometheus scrapes nothing of swimlet"
              description: "swimlet does not run, or Prometheus does not find it. No other alert of swimlet can fire."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletabsent"
  - name: "SwimletAbsent: one agent is scraped"
    interval: 30s
    input_series:
      - series: "swimlet_build_info{instance=\"n1\",role=\"agent\",version=\"0.1.0\"}"
        values: "1x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAbsent
        exp_alerts: []
  - name: "SwimletWritesFailing: one a minute fails"
    interval: 30s
    input_series:
      - series: "swimlet_condition_writes_total{cluster=\"east\",instance=\"a\",outcome=\"failed\"}"
        values: "0+1x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletWritesFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "20 writes of Ready=Unknown failed within 10 minutes"
              description: "The API server refuses them, or their fate is in doubt. The judge decides anew each time."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletwritesfailing"
  - name: "SwimletWritesFailing: one fails, many conflict with the kubelet's own write"
    interval: 30s
    input_series:
      - series: "swimlet_condition_writes_total{cluster=\"east\",instance=\"a\",outcome=\"failed\"}"
        values: "0x5 1x35"
      - series: "swimlet_condition_writes_total{cluster=\"east\",instance=\"a\",outcome=\"conflict\"}"
        values: "0+1x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletWritesFailing
        exp_alerts: []
  - name: "SwimletWritesWithheld: the leader withholds two"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Withheld\"}"
        values: "0x4 2x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletWritesWithheld
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "2 silent nodes are not written, on purpose"
              description: "A brake, a pause, or stale reads of the API server keep swimlet from writing them."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletwriteswithheld"
  - name: "SwimletWritesWithheld: a follower's old picture"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"b\",verdict=\"Withheld\"}"
        values: "0x4 2x20"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x240"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletWritesWithheld
        exp_alerts: []
  - name: "SwimletNodesUnreported: two nodes died while writes were paused in the external regime"
    interval: 30s
    input_series:
      - series: "swimlet_nodes_unreported{cluster=\"east\",instance=\"a\"}"
        values: "0x4 2x30"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x240"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNodesUnreported
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "Nobody has written the Ready condition of 2 nodes for over 20 minutes"
              description: "A live kubelet writes it every 7.5 minutes at the latest, and whoever watches it writes Unknown when it is dead. Neither has happened: a detector has stalled, and the nodes may be dead with their pods in their Services."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletnodesunreported"
  - name: "SwimletNodesUnreported: only a follower counts some"
    interval: 30s
    input_series:
      - series: "swimlet_nodes_unreported{cluster=\"east\",instance=\"a\"}"
        values: "0x34"
      - series: "swimlet_nodes_unreported{cluster=\"east\",instance=\"b\"}"
        values: "5x34"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"b\"}"
        values: "0x240"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNodesUnreported
        exp_alerts: []
  - name: "SwimletMembersMissing: 80 members, 100 nodes"
    interval: 30s
    input_series:
      - series: "swimlet_mesh_members{cluster=\"east\",instance=\"a\",state=\"alive\"}"
        values: "103x4 80x40"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Alive\"}"
        values: "100x4 80x40"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"AgentMissing\"}"
        values: "0x4 20x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersMissing
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "The mesh has 80 live members, more than a tenth fewer than there are nodes"
              description: "Nodes that had an agent have none in the mesh. Each of them is one witness less, and is itself watched by its kubelet's port alone."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmembersmissing"
  - name: "SwimletMembersMissing: all are there but for virtual nodes"
    interval: 30s
    input_series:
      - series: "swimlet_mesh_members{cluster=\"east\",instance=\"a\",state=\"alive\"}"
        values: "103x60"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Alive\"}"
        values: "100x60"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Unmonitored\"}"
        values: "50x60"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersMissing
        exp_alerts: []
  - name: "SwimletAgentMissing: an agent was killed"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"AgentMissing\"}"
        values: "0x4 1x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAgentMissing
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "The agents of 1 live nodes do not answer"
              description: "Their kubelets answer, their agents do not: killed, starved, or behind a firewall that closes the mesh port. These nodes are covered by direct checks alone."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletagentmissing"
  - name: "SwimletAgentMissing: an agent restarts"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"AgentMissing\"}"
        values: "0x4 1x4 0x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAgentMissing
        exp_alerts: []
  - name: "SwimletAgentLeft: an agent was evicted and is not started again"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Left\"}"
        values: "0x4 1x60"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletAgentLeft
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "The agents of 1 nodes said goodbye and did not come back"
              description: "They stopped on purpose. These nodes are covered by direct checks of their kubelets alone."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletagentleft"
  - name: "SwimletAgentLeft: agents are rolled for 10 minutes"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Left\"}"
        values: "0x4 5x20 0x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletAgentLeft
        exp_alerts: []
  - name: "SwimletMeshCutOff: a node is cut off from its peers"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"MeshCutOff\"}"
        values: "0x4 1x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletMeshCutOff
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "No peer reaches 1 nodes whose kubelets reach the API server"
              description: "Their network to the other nodes is broken, their network to the API server is not. swimlet does not write them; their pods are probably not reached either."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmeshcutoff"
  - name: "SwimletMeshCutOff: for a minute"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"MeshCutOff\"}"
        values: "0x4 1x2 0x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletMeshCutOff
        exp_alerts: []
  - name: "SwimletUnverifiable: a silent node with no path to it"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Unverifiable\"}"
        values: "0x4 1x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletUnverifiable
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "1 silent nodes cannot be verified"
              description: "Too few hosts ever reached them for their silence to count. swimlet does not write them; Kubernetes' own detection does."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletunverifiable"
  - name: "SwimletUnverifiable: a silent node that is written"
    interval: 30s
    input_series:
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Unverifiable\"}"
        values: "0x44"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Unreachable\"}"
        values: "0x4 1x40"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletUnverifiable
        exp_alerts: []
  - name: "SwimletKubeletsOutOfReach: a new policy closes 10250 while the agents answer"
    interval: 30s
    input_series:
      - series: "swimlet_baseline_paths{cluster=\"east\",instance=\"a\"}"
        values: "100x4 40x40"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Alive\"}"
        values: "100x44"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletKubeletsOutOfReach
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "The aggregator that leads reaches only 40 kubelets, more than a tenth fewer than there are live nodes"
              description: "TCP 10250 is closed between it and the others. If one of them dies, its silent port proves nothing: fewer witnesses, and more nodes that cannot be verified."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletkubeletsoutofreach"
  - name: "SwimletKubeletsOutOfReach: agents do not reach each other's kubelets, which many firewalls forbid"
    interval: 30s
    input_series:
      - series: "swimlet_baseline_paths{cluster=\"east\",instance=\"a\"}"
        values: "100x44"
      - series: "swimlet_baseline_paths{cluster=\"east\",instance=\"n1\"}"
        values: "0x44"
      - series: "swimlet_nodes{cluster=\"east\",instance=\"a\",verdict=\"Alive\"}"
        values: "100x44"
      - series: "swimlet_aggregator_leader{cluster=\"east\",instance=\"a\"}"
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletKubeletsOutOfReach
        exp_alerts: []
  - name: "SwimletManyCutOffFromApi: the load balancer of the API server fails"
    interval: 30s
    input_series:
      - series: "swimlet_notices_total{cluster=\"east\",instance=\"a\",kind=\"api_cut_off_many\"}"
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletManyCutOffFromApi
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "Many nodes say that they cannot reach the API server"
              description: "So many say so at once that it is the control plane or the way to it, and not they. swimlet writes none of them."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmanycutofffromapi"
  - name: "SwimletManyCutOffFromApi: that was said before this process was scraped"
    interval: 30s
    input_series:
      - series: "swimlet_notices_total{cluster=\"east\",instance=\"a\",kind=\"api_cut_off_many\"}"
        values: "3x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletManyCutOffFromApi
        exp_alerts: []
  - name: "SwimletViewsDiffer: the mesh is split in two"
    interval: 30s
    input_series:
      - series: "swimlet_mesh_members{cluster=\"east\",instance=\"n1\",state=\"alive\"}"
        values: "100x4 60x40"
      - series: "swimlet_mesh_members{cluster=\"east\",instance=\"n2\",state=\"alive\"}"
        values: "100x4 40x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletViewsDiffer
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "Members differ by 20 in how many they see alive"
              description: "The mesh is split, or news does not reach some of its members."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletviewsdiffer"
  - name: "SwimletViewsDiffer: news is on its way; clusters differ in size"
    interval: 30s
    input_series:
      - series: "swimlet_mesh_members{cluster=\"east\",instance=\"n1\",state=\"alive\"}"
        values: "100x44"
      - series: "swimlet_mesh_members{cluster=\"east\",instance=\"n2\",state=\"alive\"}"
        values: "98x44"
      - series: "swimlet_mesh_members{cluster=\"west\",instance=\"n3\",state=\"alive\"}"
        values: "5x44"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletViewsDiffer
        exp_alerts: []
  - name: "SwimletMembersStarved: an agent gets no CPU"
    interval: 30s
    input_series:
      - series: "swimlet_mesh_local_health{cluster=\"east\",instance=\"n1\"}"
        values: "0x4 8x40"
      - series: "swimlet_mesh_local_health{cluster=\"east\",instance=\"n2\"}"
        values: "0x44"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersStarved
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "1 members are too sick for their word to count"
              description: "Their own probes fail though others' do not: starved of CPU, or on a lossy network. They accuse nobody, and are no witnesses."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletmembersstarved"
  - name: "SwimletMembersStarved: slow, but counted"
    interval: 30s
    input_series:
      - series: "swimlet_mesh_local_health{cluster=\"east\",instance=\"n1\"}"
        values: "4x44"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersStarved
        exp_alerts: []
  - name: "SwimletCertificateExpiresSoon: two hours are left"
    interval: 30s
    input_series:
      - series: "swimlet_certificate_expiry_timestamp_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "7200x60"
      - series: "swimlet_certificate_lifetime_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "259200x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletCertificateExpiresSoon
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "The certificates of 1 members expire within a day"
              description: "They were not renewed. Changed files are taken up without a restart."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpiressoon"
  - name: "SwimletCertificateExpiresSoon: renewed in time"
    interval: 30s
    input_series:
      - series: "swimlet_certificate_expiry_timestamp_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "7200x10 259200x50"
      - series: "swimlet_certificate_lifetime_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "259200x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletCertificateExpiresSoon
        exp_alerts: []
  - name: "SwimletCertificateExpiresSoon: it never lives longer than an hour"
    interval: 30s
    input_series:
      - series: "swimlet_certificate_expiry_timestamp_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "2400x60"
      - series: "swimlet_certificate_lifetime_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "3600x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletCertificateExpiresSoon
        exp_alerts: []
  - name: "SwimletApiErrors: half of them are throttled"
    interval: 30s
    input_series:
      - series: "swimlet_api_requests_total{cluster=\"east\",instance=\"a\",code=\"429\"}"
        values: "0+10x40"
      - series: "swimlet_api_requests_total{cluster=\"east\",instance=\"a\",code=\"none\"}"
        values: "0x40"
      - series: "swimlet_api_requests_total{cluster=\"east\",instance=\"a\",code=\"200\"}"
        values: "0+10x40"
    alert_rule_test:
      - eval_time: 16m
        alertname: SwimletApiErrors
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "50% of swimlet's requests to the API server fail"
              description: "They are throttled, meet an unavailable server, or stay unanswered. While they do, swimlet trusts no silence of heartbeats."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletapierrors"
  - name: "SwimletApiErrors: the API server restarts"
    interval: 30s
    input_series:
      - series: "swimlet_api_requests_total{cluster=\"east\",instance=\"a\",code=\"503\"}"
        values: "0x10 10x40"
      - series: "swimlet_api_requests_total{cluster=\"east\",instance=\"a\",code=\"200\"}"
        values: "0+20x50"
    alert_rule_test:
      - eval_time: 16m
        alertname: SwimletApiErrors
        exp_alerts: []
  - name: "SwimletRestartLoop: an agent is OOM-killed every few minutes"
    interval: 30s
    input_series:
      - series: "swimlet_start_time_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "0x8 240x8 480x8 720x30"
      - series: "swimlet_start_time_seconds{cluster=\"east\",instance=\"n2\"}"
        values: "0x60"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletRestartLoop
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: "east"
            exp_annotations:
              summary: "1 members restart again and again"
              description: "Each of them started at least three times within half an hour."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletrestartloop"
  - name: "SwimletRestartLoop: a roll-out"
    interval: 30s
    input_series:
      - series: "swimlet_start_time_seconds{cluster=\"east\",instance=\"n1\"}"
        values: "0x20 600x40"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletRestartLoop
        exp_alerts: []
  - name: "SwimletQueueOverflow: one drop a scrape"
    interval: 30s
    input_series:
      - series: "swimlet_queue_dropped_total{cluster=\"east\",instance=\"a\",queue=\"events\"}"
        values: "0+1x80"
    alert_rule_test:
      - eval_time: 30m
        alertname: SwimletQueueOverflow
        exp_alerts:
          - exp_labels:
              severity: info
              cluster: "east"
              queue: "events"
            exp_annotations:
              summary: "The queue events keeps overflowing"
              description: "A bounded queue drops what exceeds it, as it should; that it does so for a quarter of an hour says that the member is overloaded."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletqueueoverflow"
  - name: "SwimletQueueOverflow: a burst after a mass failure"
    interval: 30s
    input_series:
      - series: "swimlet_queue_dropped_total{cluster=\"east\",instance=\"a\",queue=\"events\"}"
        values: "0x10 500x70"
    alert_rule_test:
      - eval_time: 30m
        alertname: SwimletQueueOverflow
        exp_alerts: []
  - name: "SwimletVersionSkew: a roll-out is stuck"
    interval: 30s
    input_series:
      - series: "swimlet_build_info{cluster=\"east\",instance=\"n1\",role=\"agent\",version=\"0.1.0\"}"
        values: "1x1000"
      - series: "swimlet_build_info{cluster=\"east\",instance=\"n2\",role=\"agent\",version=\"0.2.0\"}"
        values: "1x1000"
    alert_rule_test:
      - eval_time: 7h
        alertname: SwimletVersionSkew
        exp_alerts:
          - exp_labels:
              severity: info
              cluster: "east"
            exp_annotations:
              summary: "2 versions of swimlet run side by side"
              description: "A roll-out has stopped on its way. Versions next to each other work together; do not leave it so."
              runbook_url: "https://github.com/swimlet/swimlet/blob/main/docs/operate/alerts.md#swimletversionskew"
  - name: "SwimletVersionSkew: a roll-out of two hours"
    interval: 30s
    input_series:
      - series: "swimlet_build_info{cluster=\"east\",instance=\"n1\",role=\"agent\",version=\"0.1.0\"}"
        values: "1x240 _x760"
      - series: "swimlet_build_info{cluster=\"east\",instance=\"n2\",role=\"agent\",version=\"0.2.0\"}"
        values: "1x1000"
    alert_rule_test:
      - eval_time: 7h
        alertname: SwimletVersionSkew
        exp_alerts: []
