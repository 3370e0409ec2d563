# Unit tests of alerts.yaml: `promtool test rules alerts.test.yaml`. Each series has one value every 30 s.
# Each alert needs a case in which it fires and one in which it does not.
# Series without the label `held`, and breakers without `swimlet_brake_planned`, are those of 0.6.0.
rule_files:
  - alerts.yaml
evaluation_interval: 30s
tests:
  - name: "SwimletNoDetector: a pool goes into observe mode at 2 minutes"
    interval: 30s
    input_series:
      - series: swimlet_mode_nodes{cluster="east",instance="a",mode="observe"}
        values: "0x3 3x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletNoDetector
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              reason: "observe"
            exp_annotations:
              summary: "Nothing marks failed nodes: swimlet only observes 3 node(s)"
              description: "The controller managers leave failure detection to swimlet (KEP-6371). A node that fails now stays Ready, keeps its pods and gets new ones. Restore swimlet's enforcement, or Kubernetes' own detection."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodetector"
  - name: "SwimletNoDetector: observe mode, while Kubernetes detects failures or may do so"
    interval: 30s
    input_series:
      - series: swimlet_mode_nodes{cluster="east",instance="a",mode="observe"}
        values: "8x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "0x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="kubernetes"}
        values: "1x5 0x14"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="unknown"}
        values: "0x5 1x14"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "0x20"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletNoDetector
        exp_alerts: []
  - name: "SwimletNoDetector: all nodes are enforced, and a standby takes over"
    interval: 30s
    input_series:
      - series: swimlet_mode_nodes{cluster="east",instance="a",mode="observe"}
        values: "0x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x8 0x11"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x9 1x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletNoDetector
        exp_alerts: []
  - name: "SwimletNoDetector: no aggregator leads from 2 minutes on"
    interval: 30s
    input_series:
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x3 0x20"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletNoDetector
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              reason: "no_leader"
            exp_annotations:
              summary: "Nothing marks failed nodes: swimlet has no leader"
              description: "The controller managers leave failure detection to swimlet (KEP-6371). A node that fails now stays Ready, keeps its pods and gets new ones. Restore swimlet's enforcement, or Kubernetes' own detection."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodetector"
  - name: "SwimletNoDetector: swimlet was uninstalled half an hour ago"
    interval: 30s
    input_series:
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x3 stale"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x3 stale"
    alert_rule_test:
      - eval_time: 32m
        alertname: SwimletNoDetector
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              reason: "no_leader"
            exp_annotations:
              summary: "Nothing marks failed nodes: swimlet has no leader"
              description: "The controller managers leave failure detection to swimlet (KEP-6371). A node that fails now stays Ready, keeps its pods and gets new ones. Restore swimlet's enforcement, or Kubernetes' own detection."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodetector"
  - name: "SwimletNoDetector: restarted aggregators cannot reach the API server"
    interval: 30s
    input_series:
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x3 0x40"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="kubernetes"}
        values: "0x44"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="unknown"}
        values: "0x3 1x40"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x3 0x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletNoDetector
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              reason: "no_leader"
            exp_annotations:
              summary: "Nothing marks failed nodes: swimlet has no leader"
              description: "The controller managers leave failure detection to swimlet (KEP-6371). A node that fails now stays Ready, keeps its pods and gets new ones. Restore swimlet's enforcement, or Kubernetes' own detection."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodetector"
  - name: "SwimletNoDetector: Kubernetes' detection was restored before the uninstall"
    interval: 30s
    input_series:
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x3 0x3 stale"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="kubernetes"}
        values: "0x3 1x3 stale"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x7 stale"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletNoDetector
        exp_alerts: []
  - name: "SwimletFailedNodeUnmarked: a node died in observe mode, 90 s ago"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="observe"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: a node died during a pause, 90 s ago"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="pause"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: a node died behind a circuit breaker, 90 s ago"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="breaker"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: a kubelet was lost to a shared cause, 90 s ago"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="ApiCutOff",state="shared_cause"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: the write of a mark began to fail, 90 s ago"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="unwritten"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: a silent host became overdue for a verdict, 90 s ago"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unverifiable",state="unconfirmed"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: a node that cannot be asked completed its silence, 90 s ago"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="HeartbeatSilent",state="silent"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: the reason changes"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="breaker"}
        values: "_x4 120 120 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="pause"}
        values: "_x6 120x9"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 3m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: a node on hold and a planned node stay unmarked"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="hold"}
        values: "0x50"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n5",verdict="Unreachable",state="planned"}
        values: "0x50"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x50"
    alert_rule_test:
      - eval_time: 25m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts: []
  - name: "SwimletFailedNodeUnmarked: a node is marked after 30 s, and another waits for its mark delay"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="unwritten"}
        values: "_x4 120 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="marked"}
        values: "_x5 120x20"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n5",verdict="Unreachable",state="pods_marked"}
        values: "_x4 120x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts: []
  - name: "SwimletFailedNodeUnmarked: the pause has ended"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="pause"}
        values: "_x4 120x9 stale"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 7m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts: []
  - name: "SwimletFailedNodeUnmarked: Kubernetes will mark the node"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="observe"}
        values: "_x4 120x60"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "0x80"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="kubernetes"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 25m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts: []
  - name: "SwimletFailedNodeUnmarked: the backstop is unknown, and a node has just died in observe mode"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="observe"}
        values: "_x4 120x60"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "0x80"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="unknown"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts: []
  - name: "SwimletFailedNodeUnmarked: the backstop is unknown, and has not marked that node in 20 minutes"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="observe"}
        values: "_x4 120x60"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "0x80"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="unknown"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 22m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletFailedNodeUnmarked: the backstop is unknown, and a node without an agent is silent"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="HeartbeatSilent",state="silent"}
        values: "_x32 0x20"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "0x80"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="unknown"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 17m
        alertname: SwimletFailedNodeUnmarked
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 has failed, and nothing has marked it"
              description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain n4` to see why swimlet has not."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
  - name: "SwimletUnknownTakenBack: a kubelet reverts the condition, and no peer reaches it"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="taken_back"}
        values: "_x10 1x30"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="MeshCutOff",state="running"}
        values: "_x10 240x30"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n5",verdict="MeshCutOff",state="running"}
        values: "_x10 240x30"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletUnknownTakenBack
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "False positive: swimlet marked node n4 Ready=Unknown while its kubelet was running"
              description: "The kubelet reverted the condition, and peers still cannot reach the node. Run `kubectl swimlet pause`, then `kubectl swimlet mark-pods`, and check the network between the nodes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletunknowntakenback"
  - name: "SwimletUnknownTakenBack: a dead node's kubelet is back before its agent"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="taken_back"}
        values: "_x10 1x30"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="MeshCutOff",state="running"}
        values: "_x10 240x2 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="AgentMissing",state="running"}
        values: "_x13 240x30"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletUnknownTakenBack
        exp_alerts: []
  - name: "SwimletBrakeOn: one aggregator sees a minority"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="minority"}
        values: "0x4 1x20"
      - series: swimlet_brake_engaged{cluster="east",instance="b",brake="minority"}
        values: "0x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletBrakeOn
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              brake: "minority"
            exp_annotations:
              summary: "Circuit breaker minority has tripped: swimlet marks only nodes whose heartbeats have also stopped"
              description: "An aggregator sees half of the nodes or fewer (minority), which is a large outage or a network partition, or a pool has reached the maxMarked of its NodeLivenessPolicy (share). While this applies to the leader, it marks an unreachable node only after its kubelet has left a heartbeat request unanswered for at least 15 s, or has sent no heartbeat for two heartbeat periods."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletbrakeon"
  - name: "SwimletBrakeOn: tripped for one scrape, and other circuit breakers"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="minority"}
        values: "0x4 1 0x20"
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletBrakeOn
        exp_alerts: []
  - name: "SwimletBrakeOn: planned nodes trip every breaker, and the breakers reset"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="true",held="false",alone="true"}
        values: "_x2 60x8 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="node",planned="true",held="false",alone="true"}
        values: "_x2 60x8 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Unreachable",cause="silent",marked="node",planned="true",held="false",alone="true"}
        values: "_x2 60x8 stale"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "0x20"
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="minority"}
        values: "0x2 1x8 0x8"
      - series: swimlet_brake_planned{cluster="east",instance="a",brake="minority"}
        values: "0x2 1x8 0x8"
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="share"}
        values: "0x2 1x8 0x8"
      - series: swimlet_brake_planned{cluster="east",instance="a",brake="share"}
        values: "0x2 1x8 0x8"
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}
        values: "0x2 1x8 0x8"
      - series: swimlet_brake_planned{cluster="east",instance="a",brake="graded"}
        values: "0x2 1x8 0x8"
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="covered-by-none"}
        values: "0x2 1x8 0x8"
      - series: swimlet_brake_planned{cluster="east",instance="a",brake="covered-by-none"}
        values: "0x2 1x8 0x8"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletBrakeOn
        exp_alerts: []
      - eval_time: 4m
        alertname: SwimletManyNodesFell
        exp_alerts: []
      - eval_time: 4m
        alertname: SwimletCoveredByNone
        exp_alerts: []
    promql_expr_test:
      - expr: count_over_time(ALERTS{severity="critical",alertstate="firing"}[10m])
        eval_time: 10m
        exp_samples: []
  - name: "SwimletBrakeOn: another aggregator loses its peers during planned work"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="minority"}
        values: "1x10"
      - series: swimlet_brake_planned{cluster="east",instance="a",brake="minority"}
        values: "1x10"
      - series: swimlet_brake_engaged{cluster="east",instance="b",brake="minority"}
        values: "1x10"
      - series: swimlet_brake_planned{cluster="east",instance="b",brake="minority"}
        values: "1x3 0x6"
    alert_rule_test:
      - eval_time: 2m30s
        alertname: SwimletBrakeOn
        exp_alerts: []
      - eval_time: 3m
        alertname: SwimletBrakeOn
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              brake: "minority"
            exp_annotations:
              summary: "Circuit breaker minority has tripped: swimlet marks only nodes whose heartbeats have also stopped"
              description: "An aggregator sees half of the nodes or fewer (minority), which is a large outage or a network partition, or a pool has reached the maxMarked of its NodeLivenessPolicy (share). While this applies to the leader, it marks an unreachable node only after its kubelet has left a heartbeat request unanswered for at least 15 s, or has sent no heartbeat for two heartbeat periods."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletbrakeon"
  - name: "SwimletManyNodesFell: a rack failed a few minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}
        values: "0x4 1x2 0x20"
    alert_rule_test:
      - eval_time: 6m
        alertname: SwimletManyNodesFell
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "More than 10% of the nodes became unreachable within a minute"
              description: "A rack, a zone or the node network may have failed. Run `kubectl swimlet status` for the nodes and what swimlet has marked."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
  - name: "SwimletManyNodesFell: a rack failed more than 5 minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}
        values: "0x4 1x2 0x40"
    alert_rule_test:
      - eval_time: 12m
        alertname: SwimletManyNodesFell
        exp_alerts: []
  - name: "SwimletManyNodesFell: live nodes trip the breaker, and then only planned nodes keep it tripped"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}
        values: "0 1x20"
      - series: swimlet_brake_planned{cluster="east",instance="a",brake="graded"}
        values: "0x2 1x18"
    alert_rule_test:
      - eval_time: 3m
        alertname: SwimletManyNodesFell
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "More than 10% of the nodes became unreachable within a minute"
              description: "A rack, a zone or the node network may have failed. Run `kubectl swimlet status` for the nodes and what swimlet has marked."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
      - eval_time: 5m
        alertname: SwimletManyNodesFell
        exp_alerts: []
  - name: "SwimletManyNodesFell: one of three failed nodes gets a hold at once"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="false"}
        values: "0x8"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="false"}
        values: "0x8"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Unreachable",cause="silent",marked="node",planned="false",held="true",alone="false"}
        values: "0x8"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "3x8"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletManyNodesFell
        exp_alerts: []
  - name: "SwimletManyNodesFell: it names three lost Services, and none of a planned node"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="false"}
        values: "0x8"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="false"}
        values: "0x8"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="false"}
        values: "0x8"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "5x8"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/db",plan="none"}
        values: "1x8"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n2",affected_service="shop/db",plan="none"}
        values: "1x8"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n3",affected_service="shop/cart",plan="none"}
        values: "1x8"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n4",affected_service="web/front",plan="none"}
        values: "1x8"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n5",affected_service="mail/smtp",plan="none"}
        values: "1x8"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n6",affected_service="batch/queue",plan="removal"}
        values: "1x8"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletManyNodesFell
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "5 nodes have failed"
              description: "A rack, a zone or the node network may have failed. Services without a ready endpoint include mail/smtp, shop/cart, shop/db. Run `kubectl swimlet status` for the nodes and what swimlet has marked."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
  - name: "SwimletNodeDown: one alert lasts through changes of its details and of the leader, and ends after the boot"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Withheld",cause="unknown",marked="no",planned="false",alone="false"}
        values: "0x5 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "_x6 0x3 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="b",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "_x12 0x7 stale"
    alert_rule_test:
      - eval_time: 1m30s
        alertname: SwimletNodeDown
        exp_alerts: []
      - eval_time: 2m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Withheld, cause: unknown, marked: no)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 4m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 5m30s
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 12m
        alertname: SwimletNodeDown
        exp_alerts: []
    promql_expr_test:
      - expr: count(changes(ALERTS_FOR_STATE{alertname="SwimletNodeDown"}[10m]) == 0)
        eval_time: 10m
        exp_samples:
          - labels: '{}'
            value: 1
  - name: "SwimletNodeDown: a brief pause of three nodes, while another is down"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x20"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="replicas",planned="false",alone="false"}
        values: "_x7 181x1 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Unreachable",cause="silent",marked="replicas",planned="false",alone="false"}
        values: "_x7 181x1 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",cause="silent",marked="replicas",planned="false",alone="false"}
        values: "_x7 181x1 stale"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "1x6 4x1 1x11"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletManyNodesFell
        exp_alerts: []
      - eval_time: 5m30s
        alertname: SwimletManyNodesFell
        exp_alerts: []
      - eval_time: 5m30s
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 7m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
  - name: "SwimletNodeDown: a zone fails within 20 s, and one of its nodes boots late"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x25 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "_ 10x18 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "_ 20x18 stale"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "1 3x18 1x5 0x14"
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="graded"}
        values: "0 1x1 0x37"
    alert_rule_test:
      - eval_time: 30s
        alertname: SwimletManyNodesFell
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "3 nodes have failed"
              description: "A rack, a zone or the node network may have failed. Run `kubectl swimlet status` for the nodes and what swimlet has marked."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
      - eval_time: 9m
        alertname: SwimletManyNodesFell
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "3 nodes have failed"
              description: "A rack, a zone or the node network may have failed. Run `kubectl swimlet status` for the nodes and what swimlet has marked."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
      - eval_time: 14m30s
        alertname: SwimletManyNodesFell
        exp_alerts: []
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="SwimletNodeDown"}[20m])
        eval_time: 20m
        exp_samples: []
      - expr: count(changes(ALERTS_FOR_STATE{alertname="SwimletManyNodesFell"}[20m]) == 0)
        eval_time: 20m
        exp_samples:
          - labels: '{}'
            value: 1
  - name: "SwimletNodeDown: one node of a failed rack stays down"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x40"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x9 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x9 stale"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "40x9 1x30"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletManyNodesFell
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "40 nodes have failed"
              description: "A rack, a zone or the node network may have failed. Run `kubectl swimlet status` for the nodes and what swimlet has marked."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
      - eval_time: 10m
        alertname: SwimletManyNodesFell
        exp_alerts: []
      - eval_time: 10m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
  - name: "SwimletNodeDown: a node fails long after a rack that is still down"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x60"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x60"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="false"}
        values: "0x60"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",cause="silent",marked="node",planned="false",alone="true"}
        values: "_x40 1200x20"
    alert_rule_test:
      - eval_time: 23m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Node n4 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n4`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n4 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
  - name: "SwimletNodeDown: SwimletFailedNodeUnmarked already names the node"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="no",planned="false",alone="false"}
        values: "0x10"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n1",state="pause"}
        values: "0x10"
      - series: swimlet_backstop{cluster="east",instance="a",backstop="nothing"}
        values: "1x10"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletNodeDown
        exp_alerts: []
  - name: "SwimletNodeDown: it shows the cost, while the Services recover"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="true"}
        values: "0x10"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/cart",plan="none"}
        values: "3x4 stale"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/db",plan="none"}
        values: "_x5 1x1 stale"
      - series: swimlet_node_pods{cluster="east",instance="a",affected_node="n1",outcome="left_early"}
        values: "12x10"
      - series: swimlet_node_pods{cluster="east",instance="a",affected_node="n1",outcome="stateful"}
        values: "2x10"
      - series: swimlet_node_pods{cluster="east",instance="a",affected_node="n1",outcome="last_endpoint"}
        values: "1x10"
      - series: swimlet_node_pods{cluster="east",instance="a",affected_node="n2",outcome="drain"}
        values: "7x10"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "3 Services, such as shop/cart, have no ready endpoint elsewhere. 12 pod(s) left their Services early. Pods that waited, by reason: 1 last_endpoint, 2 stateful. Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 3m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Service shop/db has no ready endpoint elsewhere. 12 pod(s) left their Services early. Pods that waited, by reason: 1 last_endpoint, 2 stateful. Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 4m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "12 pod(s) left their Services early. Pods that waited, by reason: 1 last_endpoint, 2 stateful. Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
  - name: "SwimletNodeDown: no pod left early"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="true"}
        values: "0x10"
      - series: swimlet_node_pods{cluster="east",instance="a",affected_node="n1",outcome="not_marked"}
        values: "9x10"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Pods that waited, by reason: 9 not_marked. Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
  - name: "SwimletNodeDown: a boot ends it at once, and neither a new leader nor a brief outage brings it back"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="true"}
        values: "0x5 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",state="recovered"}
        values: "_x6 0 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="b",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="true"}
        values: "_x8 230x1 stale"
    alert_rule_test:
      - eval_time: 2m30s
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 3m
        alertname: SwimletNodeDown
        exp_alerts: []
      - eval_time: 3m30s
        alertname: SwimletNodeDown
        exp_alerts: []
      - eval_time: 4m
        alertname: SwimletNodeDown
        exp_alerts: []
  - name: "SwimletNodeDown: the node is down again while its last outage is still listed"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="true"}
        values: "0x10"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",state="recovered"}
        values: "0x10"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
  - name: "SwimletNodeDown: a hold ends it at once, and it returns when the hold ends"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="true"}
        values: "0x5 stale _x3 0x4"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="true",alone="true"}
        values: "_x6 0x3 stale"
    alert_rule_test:
      - eval_time: 2m30s
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      - eval_time: 3m
        alertname: SwimletNodeDown
        exp_alerts: []
      - eval_time: 5m
        alertname: SwimletNodeDown
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down (verdict: Unreachable, cause: silent, marked: node)"
              description: "Run `kubectl swimlet explain n1`. Boot or repair the machine. If that takes longer, run `kubectl swimlet pause --node n1 --for 4h`, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
  - name: "SwimletLastEndpointLost: one alert lasts through changes of the Service and of the leader, and ends at the boot"
    interval: 30s
    input_series:
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/cart",plan="cordon"}
        values: "2x3 stale"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/db",plan="cordon"}
        values: "_x4 1x1 stale"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="b",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="true",held="false",alone="true"}
        values: "_x7 0x6 stale"
      - series: swimlet_node_lost_services{cluster="east",instance="b",affected_node="n1",affected_service="shop/db",plan="cordon"}
        values: "_x9 1x4 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="b",affected_node="n1",verdict="Unreachable",state="recovered"}
        values: "_x14 0x4"
    alert_rule_test:
      - eval_time: 30s
        alertname: SwimletLastEndpointLost
        exp_alerts: []
      - eval_time: 1m
        alertname: SwimletLastEndpointLost
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down and had the last ready endpoint of 2 Services, such as shop/cart"
              description: "The node was cordoned or reclaimed by its cloud, and no other pod has taken over for a minute. Run `kubectl swimlet explain n1`. Start the Service's pods on another node, or boot this one."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletlastendpointlost"
      - eval_time: 2m
        alertname: SwimletLastEndpointLost
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down and had the last ready endpoint of Service shop/db"
              description: "The node was cordoned or reclaimed by its cloud, and no other pod has taken over for a minute. Run `kubectl swimlet explain n1`. Start the Service's pods on another node, or boot this one."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletlastendpointlost"
      - eval_time: 6m30s
        alertname: SwimletLastEndpointLost
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down and had the last ready endpoint of Service shop/db"
              description: "The node was cordoned or reclaimed by its cloud, and no other pod has taken over for a minute. Run `kubectl swimlet explain n1`. Start the Service's pods on another node, or boot this one."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletlastendpointlost"
      - eval_time: 7m
        alertname: SwimletLastEndpointLost
        exp_alerts: []
    promql_expr_test:
      - expr: count(changes(ALERTS_FOR_STATE{alertname="SwimletLastEndpointLost"}[8m]) == 0)
        eval_time: 8m
        exp_samples:
          - labels: '{}'
            value: 1
  - name: "SwimletLastEndpointLost: a cloud reclaims the node, and the Service recovers elsewhere"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="true",held="false",alone="true"}
        values: "0x20"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/db",plan="reclaim"}
        values: "1x5 stale"
    alert_rule_test:
      - eval_time: 1m
        alertname: SwimletLastEndpointLost
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down and had the last ready endpoint of Service shop/db"
              description: "The node was cordoned or reclaimed by its cloud, and no other pod has taken over for a minute. Run `kubectl swimlet explain n1`. Start the Service's pods on another node, or boot this one."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletlastendpointlost"
      - eval_time: 4m
        alertname: SwimletLastEndpointLost
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down and had the last ready endpoint of Service shop/db"
              description: "The node was cordoned or reclaimed by its cloud, and no other pod has taken over for a minute. Run `kubectl swimlet explain n1`. Start the Service's pods on another node, or boot this one."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletlastendpointlost"
      - eval_time: 5m
        alertname: SwimletLastEndpointLost
        exp_alerts: []
  - name: "SwimletLastEndpointLost: a hold ends it at once"
    interval: 30s
    input_series:
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/db",plan="cordon"}
        values: "1x5 stale"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/db",plan="hold"}
        values: "_x6 1x4"
    alert_rule_test:
      - eval_time: 2m30s
        alertname: SwimletLastEndpointLost
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 is down and had the last ready endpoint of Service shop/db"
              description: "The node was cordoned or reclaimed by its cloud, and no other pod has taken over for a minute. Run `kubectl swimlet explain n1`. Start the Service's pods on another node, or boot this one."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletlastendpointlost"
      - eval_time: 3m
        alertname: SwimletLastEndpointLost
        exp_alerts: []
  - name: "SwimletLastEndpointLost: a pod takes over within a minute, and other plans"
    interval: 30s
    input_series:
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n1",affected_service="shop/db",plan="reclaim"}
        values: "1x1 stale"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n2",affected_service="shop/db",plan="none"}
        values: "1x10"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n3",affected_service="shop/db",plan="hold"}
        values: "1x10"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n4",affected_service="shop/db",plan="maintenance"}
        values: "1x10"
      - series: swimlet_node_lost_services{cluster="east",instance="a",affected_node="n5",affected_service="shop/db",plan="removal"}
        values: "1x10"
    alert_rule_test:
      - eval_time: 1m
        alertname: SwimletLastEndpointLost
        exp_alerts: []
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="SwimletLastEndpointLost",alertstate="firing"}[5m])
        eval_time: 5m
        exp_samples: []
  - name: "SwimletPlannedNodeDown: a drained node does not return"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="shutdown",marked="node",planned="true",alone="false"}
        values: "0x122"
    alert_rule_test:
      - eval_time: 30m
        alertname: SwimletNodeDown
        exp_alerts: []
      - eval_time: 59m
        alertname: SwimletPlannedNodeDown
        exp_alerts: []
      - eval_time: 1h
        alertname: SwimletPlannedNodeDown
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 has been down for planned work for over an hour (verdict: Unreachable, cause: shutdown, marked: node)"
              description: "It is cordoned, on hold, in maintenance, being removed or reclaimed by its cloud. Finish the work on it, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletplannednodedown"
  - name: "SwimletPlannedNodeDown: a node got a hold after it failed, and boots after an hour"
    interval: 30s
    input_series:
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",cause="silent",marked="node",planned="false",held="true",alone="true"}
        values: "0x121 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Unreachable",state="recovered"}
        values: "_x122 0x2"
      - series: swimlet_node_down_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Unreachable",cause="silent",marked="node",planned="false",held="false",alone="true"}
        values: "0x124"
    alert_rule_test:
      - eval_time: 59m
        alertname: SwimletPlannedNodeDown
        exp_alerts: []
      - eval_time: 1h
        alertname: SwimletPlannedNodeDown
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 has been down for planned work for over an hour (verdict: Unreachable, cause: silent, marked: node)"
              description: "It is cordoned, on hold, in maintenance, being removed or reclaimed by its cloud. Finish the work on it, or delete the Node."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletplannednodedown"
      - eval_time: 1h1m
        alertname: SwimletPlannedNodeDown
        exp_alerts: []
  - name: "SwimletHealthyNodeOnHold: a hold outlasts its leader, and another ends in time"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n1",finding="healthy_on_hold"}
        values: "1x30 stale"
      - series: swimlet_node_findings{cluster="east",instance="b",affected_node="n1",finding="healthy_on_hold"}
        values: "_x33 1x30 stale"
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n2",finding="healthy_on_hold"}
        values: "1x30 stale"
    alert_rule_test:
      - eval_time: 29m
        alertname: SwimletHealthyNodeOnHold
        exp_alerts: []
      - eval_time: 30m
        alertname: SwimletHealthyNodeOnHold
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 has been healthy and on hold for 30 minutes"
              description: "If it fails, swimlet will not mark it, and no alert will page. If the work is done, run `kubectl swimlet resume --node n1`."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimlethealthynodeonhold"
      - eval_time: 34m
        alertname: SwimletHealthyNodeOnHold
        exp_alerts: []
  - name: "SwimletPaused: a pause under default Leases outlasts its leader"
    interval: 30s
    input_series:
      - series: swimlet_paused{cluster="east",instance="a"}
        values: "1x59 stale"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x59 stale"
      - series: swimlet_paused{cluster="east",instance="b"}
        values: "_x62 1x60 0x3"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "_x62 1x64"
      - series: swimlet_grace_period_seconds{cluster="east",instance="a"}
        values: "50x59"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletPausedWithoutFallback
        exp_alerts: []
      - eval_time: 59m
        alertname: SwimletPaused
        exp_alerts: []
      - eval_time: 1h
        alertname: SwimletPaused
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "swimlet has been paused for an hour"
              description: "It marks and fences no node. Run `kubectl swimlet status` for the reason, and `kubectl swimlet resume` if that no longer applies."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpaused"
      - eval_time: 1h2m
        alertname: SwimletPaused
        exp_alerts: []
  - name: "SwimletPausedWithoutFallback: Leases are slow"
    interval: 30s
    input_series:
      - series: swimlet_paused{cluster="east",instance="a"}
        values: "1x10"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x10"
      - series: swimlet_regime{cluster="east",instance="a",regime="relaxed"}
        values: "1x10"
    alert_rule_test:
      - eval_time: 1m30s
        alertname: SwimletPausedWithoutFallback
        exp_alerts: []
      - eval_time: 2m
        alertname: SwimletPausedWithoutFallback
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "swimlet is paused, and Kubernetes' own detection is slow or off"
              description: "A node that fails now stays Ready for minutes, or until you resume. Run `kubectl swimlet resume`, or restore the default Leases and grace period."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpausedwithoutfallback"
  - name: "SwimletPausedWithoutFallback: only the grace period is long"
    interval: 30s
    input_series:
      - series: swimlet_paused{cluster="east",instance="a"}
        values: "1x10"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x10"
      - series: swimlet_grace_period_seconds{cluster="east",instance="a"}
        values: "600x10"
    alert_rule_test:
      - eval_time: 1m30s
        alertname: SwimletPausedWithoutFallback
        exp_alerts: []
      - eval_time: 2m
        alertname: SwimletPausedWithoutFallback
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "swimlet is paused, and Kubernetes' own detection is slow or off"
              description: "A node that fails now stays Ready for minutes, or until you resume. Run `kubectl swimlet resume`, or restore the default Leases and grace period."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpausedwithoutfallback"
  - name: "SwimletPausedWithoutFallback: only a standby has missed the end of the pause"
    interval: 30s
    input_series:
      - series: swimlet_paused{cluster="east",instance="a"}
        values: "0x10"
      - series: swimlet_paused{cluster="east",instance="b"}
        values: "1x10"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x10"
      - series: swimlet_regime{cluster="east",instance="a",regime="external"}
        values: "1x10"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletPausedWithoutFallback
        exp_alerts: []
  - name: "SwimletCoveredByNone: the agents were deleted"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="covered-by-none"}
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletCoveredByNone
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "More than half of the agents shut down within 5 minutes"
              description: "The DaemonSet was deleted or a rollout is failing. Failures of these nodes take longer to detect, because fewer peers probe them and kubelets without an agent pod cannot be asked for a heartbeat. Marking is not restricted."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletcoveredbynone"
  - name: "SwimletCoveredByNone: a rolling update of the agents"
    interval: 30s
    input_series:
      - series: swimlet_brake_engaged{cluster="east",instance="a",brake="covered-by-none"}
        values: "0x20"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Left"}
        values: "0x4 3x16"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletCoveredByNone
        exp_alerts: []
  - name: "SwimletUnsafeLeases: the leader has seen two flaps"
    interval: 30s
    input_series:
      - series: swimlet_unsafe_leases{cluster="east",instance="a"}
        values: "0x4 1x20"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletUnsafeLeases
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "Kubelets renew their Leases too slowly for the controller manager's grace period"
              description: "Kubernetes marks healthy nodes Ready=Unknown between heartbeats, so nodes flap and their pods drop out of Services. Raise node-monitor-grace-period on every controller manager, or restore the default Lease duration."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletunsafeleases"
  - name: "SwimletUnsafeLeases: only a follower saw flaps"
    interval: 30s
    input_series:
      - series: swimlet_unsafe_leases{cluster="east",instance="a"}
        values: "0x24"
      - series: swimlet_unsafe_leases{cluster="east",instance="b"}
        values: "1x24"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletUnsafeLeases
        exp_alerts: []
  - name: "SwimletWriterStalled: decided, refused and tried again"
    interval: 30s
    input_series:
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Unreachable"}
        values: "0x4 1x20"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_decisions_total{cluster="east",instance="a",verdict="Unreachable"}
        values: "0x4 1x20"
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="written"}
        values: "7x24"
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}
        values: "0x4 1+1x20"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWriterStalled
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "swimlet detected failed nodes but is not marking them"
              description: "The leader decided to mark nodes Ready=Unknown, and no write has succeeded in the last 5 minutes. Check its permissions, admission webhooks and the API server."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletwriterstalled"
  - name: "SwimletWriterStalled: decided and marked; another cluster is healthy"
    interval: 30s
    input_series:
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Unreachable"}
        values: "0x4 1x20"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_decisions_total{cluster="east",instance="a",verdict="Unreachable"}
        values: "0x4 1x20"
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="written"}
        values: "7x4 8x20"
      - series: swimlet_decisions_total{cluster="west",instance="c",verdict="Alive"}
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWriterStalled
        exp_alerts: []
  - name: "SwimletWriterStalled: decided, and withdrawn while queued"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Unreachable"}
        values: "0x4 1 0x20"
      - series: swimlet_decisions_total{cluster="east",instance="a",verdict="Unreachable"}
        values: "0x4 1x20"
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="written"}
        values: "7x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWriterStalled
        exp_alerts: []
  - name: "SwimletWriterStalled: a decision is withdrawn while a planned node is off"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x20"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Unreachable"}
        values: "1x4 2 1x14"
      - series: swimlet_nodes_down{cluster="east",instance="a",planned="false"}
        values: "0x4 1 0x14"
      - series: swimlet_decisions_total{cluster="east",instance="a",verdict="Unreachable"}
        values: "1x4 2x15"
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="written"}
        values: "1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWriterStalled
        exp_alerts: []
  - name: "SwimletPodsPending: a pause came between a Node and its pods"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="pods_pending"}
        values: "_x4 1x20"
    alert_rule_test:
      - eval_time: 6m
        alertname: SwimletPodsPending
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Failed node n4 is Ready=Unknown, but its pods are still Ready"
              description: "The pods still receive traffic from their Services, and Kubernetes may never mark them. A pause, observe mode or API errors keep swimlet from doing so. Run `kubectl swimlet mark-pods`."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodspending"
  - name: "SwimletPodsPending: the pods of a failed zone are being marked"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="pods_pending"}
        values: "_x4 1 1 1 stale"
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n5",finding="pods_pending"}
        values: "_x6 1 1 1 stale"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletPodsPending
        exp_alerts: []
  - name: "SwimletPodMarkRefused: a webhook hangs until Kubernetes marks the pod"
    interval: 30s
    input_series:
      - series: swimlet_pod_mark_refused{cluster="east",instance="a",affected_node="n4",affected_pod="shop/web-1",refusal="timeout"}
        values: "_x4 1 stale"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletPodMarkRefused
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
              affected_pod: "shop/web-1"
              refusal: "timeout"
            exp_annotations:
              summary: "swimlet could not mark pod shop/web-1 of failed node n4 (timeout)"
              description: "The pod's mark was refused or hung in the last 15 minutes, so the pod stayed in its Services. Check the admission webhooks and policies on pods/status."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodmarkrefused"
      - eval_time: 18m
        alertname: SwimletPodMarkRefused
        exp_alerts: []
  - name: "SwimletMarkNotReverted: a kubelet has a stale cache"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="not_reverted"}
        values: "_x4 1x20"
    alert_rule_test:
      - eval_time: 3m
        alertname: SwimletMarkNotReverted
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Live node n4 is still marked Ready=Unknown"
              description: "Its kubelet has not reverted the mark for a minute, and Kubernetes will evict its pods. Restart the kubelet."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmarknotreverted"
  - name: "SwimletMarkNotReverted: the kubelet was restarted"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="not_reverted"}
        values: "1x4 stale"
    alert_rule_test:
      - eval_time: 3m
        alertname: SwimletMarkNotReverted
        exp_alerts: []
  - name: "SwimletEtcdRolledBack: one aggregator ran through a restore"
    interval: 30s
    input_series:
      - series: swimlet_etcd_rolled_back{cluster="east",instance="a"}
        values: "0x4 1x20"
      - series: swimlet_etcd_rolled_back{cluster="east",instance="b"}
        values: "0x24"
    alert_rule_test:
      - eval_time: 3m
        alertname: SwimletEtcdRolledBack
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "The revision of etcd went back, so kubelets may not revert a mark"
              description: "etcd was probably restored without a revision bump. Pause swimlet. Restart any API server that ran through the restore. Bump the revision, or restart every kubelet and then the aggregators. Then resume."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletetcdrolledback"
  - name: "SwimletEtcdRolledBack: the revision was bumped"
    interval: 30s
    input_series:
      - series: swimlet_etcd_rolled_back{cluster="east",instance="a"}
        values: "1x4 0x20"
      - series: swimlet_etcd_rolled_back{cluster="east",instance="b"}
        values: "0x24"
    alert_rule_test:
      - eval_time: 3m
        alertname: SwimletEtcdRolledBack
        exp_alerts: []
  - name: "SwimletFenceStalled: a BMC does not answer"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="stalled",planned="false"}
        values: "_x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletFenceStalled
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "The fence of node n4 cannot continue without an operator"
              description: "The node's StatefulSet pods and volumes may stay on it until you act. Usually its fence device does not answer, rejects the request or does not cut the power. Run `kubectl get nodefences -o wide`."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfencestalled"
  - name: "SwimletFenceStalled: a webhook rejects every pod deletion"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="releasing"}
        values: "_x4 1x20"
    alert_rule_test:
      - eval_time: 7m
        alertname: SwimletFenceStalled
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "The fence of node n4 cannot continue without an operator"
              description: "The node's StatefulSet pods and volumes may stay on it until you act. Usually its fence device does not answer, rejects the request or does not cut the power. Run `kubectl get nodefences -o wide`."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfencestalled"
  - name: "SwimletFenceStalled: the first method times out, and the second cuts the power"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="stalled"}
        values: "_x4 1 1 stale"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="releasing"}
        values: "_x6 1x4 stale"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletFenceStalled
        exp_alerts: []
  - name: "SwimletFenceStalled: planned nodes, through a change of the leading fencer"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x7 stale"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n1",finding="stalled",planned="true"}
        values: "1x7 stale"
      - series: swimlet_fencer_leader{cluster="east",instance="g"}
        values: "0x7 1x12"
      - series: swimlet_fence_findings{cluster="east",instance="g",affected_node="n1",finding="stalled",planned="false"}
        values: "1x8 stale"
      - series: swimlet_fence_findings{cluster="east",instance="g",affected_node="n1",finding="stalled",planned="true"}
        values: "_x9 1x11"
      - series: swimlet_fence_findings{cluster="east",instance="g",affected_node="n2",finding="releasing",planned="true"}
        values: "_x9 1x11"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletFenceStalled
        exp_alerts: []
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="SwimletFenceStalled",alertstate="firing"}[10m])
        eval_time: 10m
        exp_samples: []
  - name: "SwimletFenceStalled: a standby has an old value"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "0x24"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="stalled"}
        values: "1x24"
      - series: swimlet_fencer_leader{cluster="east",instance="g"}
        values: "1x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletFenceStalled
        exp_alerts: []
  - name: "SwimletTwoLeaders: two lead"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletTwoLeaders
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "2 aggregators report that they are the leader"
              description: "Only one aggregator should hold the leader election Lease. Look for a second installation, a stuck process, or several clusters scraped without a cluster label."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimlettwoleaders"
  - name: "SwimletTwoLeaders: a takeover seen in one scrape, and a leader in each cluster"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x5 0x20"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x4 1x20"
      - series: swimlet_aggregator_leader{cluster="west",instance="c"}
        values: "1x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletTwoLeaders
        exp_alerts: []
  - name: "SwimletTwoLeaders: a drain moves the leader and Prometheus"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x4"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x4 _ 1x14"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletTwoLeaders
        exp_alerts: []
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="SwimletTwoLeaders",alertstate="firing"}[10m])
        eval_time: 10m
        exp_samples: []
  - name: "SwimletCertificateExpired: one of two has expired"
    interval: 30s
    input_series:
      - series: swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="a"}
        values: "60x20"
      - series: swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="b"}
        values: "259200x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletCertificateExpired
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: "swimlet-system"
              cluster: "east"
              instance: "a"
            exp_annotations:
              summary: "The certificate of a swimlet pod on a has expired"
              description: "Other swimlet pods reject its new connections; existing connections keep working. Check its log for why renewal fails, and avoid restarts until it works."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpired"
  - name: "SwimletCertificateExpired: it has not expired yet"
    interval: 30s
    input_series:
      - series: swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="a"}
        values: "600x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletCertificateExpired
        exp_alerts: []
  - name: "SwimletPodNetworkUnhealthy: a node stops forwarding pod traffic"
    interval: 30s
    input_series:
      - series: swimlet_pod_network_node_findings{cluster="east",instance="a",affected_node="n4",kind="Unreachable",scope="node"}
        values: "_x4 1x20"
      - series: swimlet_pod_network_findings{cluster="east",instance="a",kind="Unreachable",scope="node"}
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 6m
        alertname: SwimletPodNetworkUnhealthy
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
              kind: "Unreachable"
              scope: "node"
            exp_annotations:
              summary: "The pod network has the fault Unreachable at node n4"
              description: "Traffic between pods fails although the hosts answer. The nodes stay Ready and their pods stay in their Services. Run `kubectl swimlet network` for the details."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodnetworkunhealthy"
  - name: "SwimletPodNetworkUnhealthy: a NetworkPolicy denies all probes"
    interval: 30s
    input_series:
      - series: swimlet_pod_network_findings{cluster="east",instance="a",kind="Unreachable",scope="cluster"}
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 6m
        alertname: SwimletPodNetworkUnhealthy
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              kind: "Unreachable"
              scope: "cluster"
            exp_annotations:
              summary: "The pod network has the fault Unreachable in the whole cluster"
              description: "Traffic between pods fails although the hosts answer. The nodes stay Ready and their pods stay in their Services. Run `kubectl swimlet network` for the details."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodnetworkunhealthy"
  - name: "SwimletPodNetworkUnhealthy: a new leader inherits the finding"
    interval: 30s
    input_series:
      - series: swimlet_pod_network_node_findings{cluster="east",instance="a",affected_node="n4",kind="Unreachable",scope="node"}
        values: "_x5 1x3 stale"
      - series: swimlet_pod_network_node_findings{cluster="east",instance="b",affected_node="n4",kind="Unreachable",scope="node"}
        values: "_x8 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletPodNetworkUnhealthy
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
              kind: "Unreachable"
              scope: "node"
            exp_annotations:
              summary: "The pod network has the fault Unreachable at node n4"
              description: "Traffic between pods fails although the hosts answer. The nodes stay Ready and their pods stay in their Services. Run `kubectl swimlet network` for the details."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodnetworkunhealthy"
  - name: "SwimletPodNetworkUnhealthy: the CNI restarts on one node"
    interval: 30s
    input_series:
      - series: swimlet_pod_network_node_findings{cluster="east",instance="a",affected_node="n4",kind="Unreachable",scope="node"}
        values: "_x5 1x2 stale"
    alert_rule_test:
      - eval_time: 3m30s
        alertname: SwimletPodNetworkUnhealthy
        exp_alerts: []
  - name: "SwimletNoLeader: agents run, no aggregator leads"
    interval: 30s
    input_series:
      - series: swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}
        values: "1x20"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletNoLeader
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "No aggregator is the leader: swimlet cannot mark failed nodes"
              description: "A node that fails now stays Ready until Kubernetes' own detection marks it, if that is on. SwimletNoDetector fires too if it is known to be off."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnoleader"
  - name: "SwimletNoLeader: a takeover"
    interval: 30s
    input_series:
      - series: swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}
        values: "1x20"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x6 0x20"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x8 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletNoLeader
        exp_alerts: []
  - name: "SwimletAggregatorsMissing: two of three are gone"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAggregatorsMissing
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "Only one aggregator is running: failover is not possible"
              description: "Prometheus sees one aggregator; the default is three. If it fails, swimlet marks no nodes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletaggregatorsmissing"
  - name: "SwimletAggregatorsMissing: one of three is gone"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAggregatorsMissing
        exp_alerts: []
  - name: "SwimletAbsent: nothing is scraped"
    interval: 30s
    input_series:
      - series: up{job="other"}
        values: "1x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAbsent
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
            exp_annotations:
              summary: "Prometheus has no swimlet metrics"
              description: "swimlet is not running, or Prometheus is not scraping it. Of the other swimlet alerts, only SwimletNoDetector can fire."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletabsent"
  - name: "SwimletAbsent: one agent is scraped"
    interval: 30s
    input_series:
      - series: swimlet_build_info{instance="n1",role="agent",version="0.1.0"}
        values: "1x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAbsent
        exp_alerts: []
  - name: "SwimletWritesFailing: one a minute fails"
    interval: 30s
    input_series:
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}
        values: "0+1x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletWritesFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "20 attempts to mark a node Ready=Unknown failed in 10 minutes"
              description: "The API server rejected the requests or did not respond. swimlet re-evaluates each node and retries, so nodes may be marked late."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletwritesfailing"
  - name: "SwimletWritesFailing: one fails, many conflict with the kubelet's own write"
    interval: 30s
    input_series:
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}
        values: "0x5 1x35"
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="conflict"}
        values: "0+1x40"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletWritesFailing
        exp_alerts: []
  - name: "SwimletWritesFailing: the last one failed five minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}
        values: "0+1x20 20x20"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletWritesFailing
        exp_alerts: []
  - name: "SwimletWritesFailing: exactly three fail"
    interval: 30s
    input_series:
      - series: swimlet_condition_writes_total{cluster="east",instance="a",outcome="failed"}
        values: "5x4 6 7 8x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletWritesFailing
        exp_alerts: []
  - name: "SwimletRepeatedBriefMarks: a third mark in nine minutes"
    interval: 30s
    input_series:
      - series: swimlet_brief_marks_total{cluster="east",instance="a"}
        values: "0x3 1x7 2x7 3x20"
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="brief_mark"}
        values: "_x20 1x8 stale"
    alert_rule_test:
      - eval_time: 11m
        alertname: SwimletRepeatedBriefMarks
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "swimlet keeps marking nodes that were only paused, such as n4"
              description: "At least three Nodes were marked Ready=Unknown in 15 minutes, and were back within a minute of their failure, without a reboot. Each mark can start a failover or an eviction. Find what pauses the nodes, or lengthen the node mark delay."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletrepeatedbriefmarks"
  - name: "SwimletRepeatedBriefMarks: two marks"
    interval: 30s
    input_series:
      - series: swimlet_brief_marks_total{cluster="east",instance="a"}
        values: "0x3 1x7 2x28"
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="brief_mark"}
        values: "_x12 1x8 stale"
    alert_rule_test:
      - eval_time: 7m
        alertname: SwimletRepeatedBriefMarks
        exp_alerts: []
  - name: "SwimletRepeatedBriefMarks: the last one was five minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_brief_marks_total{cluster="east",instance="a"}
        values: "0x3 1x7 2x7 3x20"
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="brief_mark"}
        values: "_x20 1x8 stale"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletRepeatedBriefMarks
        exp_alerts: []
  - name: "SwimletNodeFlapping: a node loses its replicas for the third time"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n1",finding="flapping"}
        values: "_x4 1x8 stale"
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n2",finding="brief_mark"}
        values: "1x20"
    alert_rule_test:
      - eval_time: 1m30s
        alertname: SwimletNodeFlapping
        exp_alerts: []
      - eval_time: 2m
        alertname: SwimletNodeFlapping
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n1"
            exp_annotations:
              summary: "Node n1 keeps losing its replicas"
              description: "They left their Services at least three times in 30 minutes. Run `kubectl swimlet history n1`. Drain the node until you have found the cause."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodeflapping"
      - eval_time: 6m30s
        alertname: SwimletNodeFlapping
        exp_alerts: []
  - name: "SwimletWritesWithheld: a node died during a pause"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="pause"}
        values: "_x4 120x20"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletWritesWithheld
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "swimlet is suppressing Ready=Unknown for the unresponsive node n4"
              description: "A circuit breaker has tripped, many nodes have a shared cause, or writes are paused. Pods on the node may still be in Services."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletwriteswithheld"
  - name: "SwimletWritesWithheld: the node is on hold"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="hold"}
        values: "_x4 120x20"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletWritesWithheld
        exp_alerts: []
  - name: "SwimletNoFencerLeader: no fencer gets the Lease"
    interval: 30s
    input_series:
      - series: up{cluster="east",instance="f"}
        values: "1x24"
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "0x24"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNoFencerLeader
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "No fencer is the leader: swimlet cannot fence failed nodes"
              description: "Failed nodes keep their StatefulSet pods and volumes, and nodes that return keep the out-of-service taint."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnofencerleader"
  - name: "SwimletNoFencerLeader: the fencers crash"
    interval: 30s
    input_series:
      - series: up{cluster="east",instance="f"}
        values: "1x4 0x20"
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x4 stale"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNoFencerLeader
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "No fencer is the leader: swimlet cannot fence failed nodes"
              description: "Failed nodes keep their StatefulSet pods and volumes, and nodes that return keep the out-of-service taint."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnofencerleader"
  - name: "SwimletNoFencerLeader: the fencer's image cannot be pulled"
    interval: 30s
    input_series:
      - series: up{cluster="east",instance="f",pod="swimlet-fencer-1-a"}
        values: "0x24"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNoFencerLeader
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "No fencer is the leader: swimlet cannot fence failed nodes"
              description: "Failed nodes keep their StatefulSet pods and volumes, and nodes that return keep the out-of-service taint."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnofencerleader"
  - name: "SwimletNoFencerLeader: no fencer pod can be scheduled"
    interval: 30s
    input_series:
      - series: kube_deployment_spec_replicas{cluster="east",deployment="swimlet-fencer"}
        values: "2x24"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNoFencerLeader
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "No fencer is the leader: swimlet cannot fence failed nodes"
              description: "Failed nodes keep their StatefulSet pods and volumes, and nodes that return keep the out-of-service taint."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnofencerleader"
  - name: "SwimletNoFencerLeader: the fencer starts after two minutes"
    interval: 30s
    input_series:
      - series: kube_deployment_spec_replicas{cluster="east",deployment="swimlet-fencer"}
        values: "2x24"
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "_x4 1x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNoFencerLeader
        exp_alerts: []
  - name: "SwimletNoFencerLeader: a standby takes over"
    interval: 30s
    input_series:
      - series: up{cluster="east",instance="f"}
        values: "1x4 0x20"
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x4 stale"
      - series: up{cluster="east",instance="g"}
        values: "1x24"
      - series: swimlet_fencer_leader{cluster="east",instance="g"}
        values: "0x5 1x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNoFencerLeader
        exp_alerts: []
  - name: "SwimletNoFencerLeader: the fencer is uninstalled, and an aggregator runs"
    interval: 30s
    input_series:
      - series: up{cluster="east",instance="f"}
        values: "1x4 stale"
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x4 stale"
      - series: up{cluster="east",instance="a"}
        values: "1x24"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNoFencerLeader
        exp_alerts: []
  - name: "SwimletRepairsBlocked: a new container runtime hangs"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="repair_blocked"}
        values: "_x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletRepairsBlocked
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Unhealthy node n4 is not repaired, because others in its pool are unhealthy too"
              description: "The fencer cuts no power, because the nodes may share a cause that a reboot does not fix. Check recent changes to the container runtime, the kubelet and the network plugin."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletrepairsblocked"
  - name: "SwimletRepairsBlocked: two nodes are briefly not Ready"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="repair_blocked"}
        values: "_x10 1 stale"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletRepairsBlocked
        exp_alerts: []
  - name: "SwimletRepairsBlocked: a standby has an old value"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "0x24"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="repair_blocked"}
        values: "1x24"
      - series: swimlet_fencer_leader{cluster="east",instance="g"}
        values: "1x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletRepairsBlocked
        exp_alerts: []
  - name: "SwimletFenceOverdue: the fencer cannot reach the leading aggregator"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="waiting"}
        values: "_x4 1x80"
    alert_rule_test:
      - eval_time: 35m
        alertname: SwimletFenceOverdue
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "The fence of node n4 has not released its pods"
              description: "The node has been unreachable or unhealthy for 30 minutes and still has its pods. The fencer may be unable to reach the leading aggregator, or a pause, a hold or observe mode may block it."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfenceoverdue"
  - name: "SwimletFenceOverdue: a fence waits ten minutes for a reboot"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="waiting"}
        values: "1x20 stale"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="fenced"}
        values: "_x21 1x60"
    alert_rule_test:
      - eval_time: 35m
        alertname: SwimletFenceOverdue
        exp_alerts: []
  - name: "SwimletFenceActionsFailing: a webhook rejects the removal of the taint"
    interval: 30s
    input_series:
      - series: swimlet_fencer_actions_total{cluster="east",instance="f",action="untaint",outcome="failed"}
        values: "0x4 30+30x40"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletFenceActionsFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              action: "untaint"
            exp_annotations:
              summary: "The fencer's action untaint keeps failing"
              description: "A fence device or the API server rejects the fencer's requests. A fence cannot finish, or a node that has returned keeps the out-of-service taint."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfenceactionsfailing"
  - name: "SwimletFenceActionsFailing: the API server fails for a minute"
    interval: 30s
    input_series:
      - series: swimlet_fencer_actions_total{cluster="east",instance="f",action="untaint",outcome="failed"}
        values: "0x4 30 60x40"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletFenceActionsFailing
        exp_alerts: []
  - name: "SwimletFenceActionsFailing: the webhook was fixed five minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_fencer_actions_total{cluster="east",instance="f",action="untaint",outcome="failed"}
        values: "0+30x40 1200x20"
    alert_rule_test:
      - eval_time: 25m
        alertname: SwimletFenceActionsFailing
        exp_alerts: []
  - name: "SwimletFenceDeviceFailing: a BMC has a new password"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="device_failing"}
        values: "_x4 1x40"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletFenceDeviceFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "A fence device of node n4 fails its health check"
              description: "The fencer cannot use the device, so the node may not be fenced when it fails. Run `kubectl swimlet doctor`."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfencedevicefailing"
  - name: "SwimletFenceDeviceFailing: a BMC misses one check"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="device_failing"}
        values: "_x31 1x10"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletFenceDeviceFailing
        exp_alerts: []
  - name: "SwimletNodeFenced: a machine stays off"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="fenced"}
        values: "_x4 1x40"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletNodeFenced
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Fenced node n4 has not returned"
              description: "Its pods were released. It counts towards maxFenced until it returns or is deleted, so the next failure in its pool may not be fenced."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodefenced"
  - name: "SwimletNodeFenced: a machine boots within ten minutes"
    interval: 30s
    input_series:
      - series: swimlet_fencer_leader{cluster="east",instance="f"}
        values: "1x120"
      - series: swimlet_fence_findings{cluster="east",instance="f",affected_node="n4",finding="fenced"}
        values: "_x4 1x20 stale"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletNodeFenced
        exp_alerts: []
  - name: "SwimletHeartbeatOverdue: a kubelet restarted under another host name"
    interval: 30s
    input_series:
      - series: swimlet_grace_period_seconds{cluster="east",instance="a"}
        values: "600x20"
      - series: swimlet_heartbeat_overdue_seconds{cluster="east",instance="a",overdue_node="other"}
        values: "0x20"
      - series: swimlet_heartbeat_overdue_seconds{cluster="east",instance="a",overdue_node="n4"}
        values: "0 0 90+30x10"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletHeartbeatOverdue
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              overdue_node: "n4"
            exp_annotations:
              summary: "The heartbeat of node n4 is overdue, although it is Ready and its checks pass"
              description: "Unless a heartbeat arrives, Kubernetes marks it within about 7m 30s. swimlet waits for 15 minutes of silence, because a stalled watch looks the same. New pods may stay Pending there, and dead ones may stay in their Services. Read the kubelet's log."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletheartbeatoverdue"
  - name: "SwimletHeartbeatOverdue: the grace period is unknown"
    interval: 30s
    input_series:
      - series: swimlet_grace_period_seconds{cluster="east",instance="a"}
        values: "0x20"
      - series: swimlet_heartbeat_overdue_seconds{cluster="east",instance="a",overdue_node="other"}
        values: "0x20"
      - series: swimlet_heartbeat_overdue_seconds{cluster="east",instance="a",overdue_node="n4"}
        values: "0 0 90+30x10"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletHeartbeatOverdue
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              overdue_node: "n4"
            exp_annotations:
              summary: "The heartbeat of node n4 is overdue, although it is Ready and its checks pass"
              description: "Unless a heartbeat arrives, Kubernetes may never mark it. swimlet waits for 15 minutes of silence, because a stalled watch looks the same. New pods may stay Pending there, and dead ones may stay in their Services. Read the kubelet's log."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletheartbeatoverdue"
  - name: "SwimletHeartbeatOverdue: a heartbeat has arrived"
    interval: 30s
    input_series:
      - series: swimlet_grace_period_seconds{cluster="east",instance="a"}
        values: "600x20"
      - series: swimlet_heartbeat_overdue_seconds{cluster="east",instance="a",overdue_node="other"}
        values: "0x20"
      - series: swimlet_heartbeat_overdue_seconds{cluster="east",instance="a",overdue_node="n4"}
        values: "0 90 120 0x10"
    alert_rule_test:
      - eval_time: 2m
        alertname: SwimletHeartbeatOverdue
        exp_alerts: []
  - name: "SwimletNodesUnreported: a node died while writes were paused"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="unreported"}
        values: "_x4 1x30"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNodesUnreported
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "The Ready condition of node n4 has not been updated for over 20 minutes"
              description: "By default a healthy kubelet updates it at least every 7.5 minutes, and a failed node is marked Ready=Unknown. Neither happened. The node may be down while its pods are still in Services."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodesunreported"
  - name: "SwimletNodesUnreported: it was marked soon afterwards"
    interval: 30s
    input_series:
      - series: swimlet_node_findings{cluster="east",instance="a",affected_node="n4",finding="unreported"}
        values: "_x4 1x5 stale"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletNodesUnreported
        exp_alerts: []
  - name: "SwimletHeartbeatRequestsUnavailable: two kubelets are too old"
    interval: 30s
    input_series:
      - series: swimlet_heartbeat_request_nodes{cluster="east",instance="a",state="unsupported"}
        values: "2x40"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Left"}
        values: "0x40"
      - series: swimlet_regime{cluster="east",instance="a",regime="relaxed"}
        values: "1x40"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletHeartbeatRequestsUnavailable
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "Node Leases are slow or off, and swimlet cannot ask every kubelet for a heartbeat"
              description: "Heartbeat requests fail, are off, or are not possible on some nodes. Some failures of these nodes take minutes to detect, and a healthy node that loses its peers can be marked. Fix the requests, or restore the default Leases."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletheartbeatrequestsunavailable"
  - name: "SwimletHeartbeatRequestsUnavailable: a webhook has just denied ten requests"
    interval: 30s
    input_series:
      - series: swimlet_heartbeat_requests_failed_total{cluster="east",instance="a"}
        values: "0x4 10x35"
      - series: swimlet_regime{cluster="east",instance="a",regime="relaxed"}
        values: "1x40"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletHeartbeatRequestsUnavailable
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "Node Leases are slow or off, and swimlet cannot ask every kubelet for a heartbeat"
              description: "Heartbeat requests fail, are off, or are not possible on some nodes. Some failures of these nodes take minutes to detect, and a healthy node that loses its peers can be marked. Fix the requests, or restore the default Leases."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletheartbeatrequestsunavailable"
  - name: "SwimletHeartbeatRequestsUnavailable: one request failed"
    interval: 30s
    input_series:
      - series: swimlet_heartbeat_requests_failed_total{cluster="east",instance="a"}
        values: "0x4 1x35"
      - series: swimlet_regime{cluster="east",instance="a",regime="relaxed"}
        values: "1x40"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletHeartbeatRequestsUnavailable
        exp_alerts: []
  - name: "SwimletHeartbeatRequestsUnavailable: the kubelets are too old, but have default Leases"
    interval: 30s
    input_series:
      - series: swimlet_heartbeat_request_nodes{cluster="east",instance="a",state="unsupported"}
        values: "2x40"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Left"}
        values: "0x40"
      - series: swimlet_regime{cluster="east",instance="a",regime="standard"}
        values: "1x40"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletHeartbeatRequestsUnavailable
        exp_alerts: []
  - name: "SwimletHeartbeatRequestsUnavailable: an agent pod is being replaced"
    interval: 30s
    input_series:
      - series: swimlet_heartbeat_request_nodes{cluster="east",instance="a",state="no_pod"}
        values: "0x26 1x13"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Left"}
        values: "0x40"
      - series: swimlet_regime{cluster="east",instance="a",regime="relaxed"}
        values: "1x40"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletHeartbeatRequestsUnavailable
        exp_alerts: []
  - name: "SwimletHeartbeatRequestsUnavailable: the last request failed five minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_heartbeat_requests_failed_total{cluster="east",instance="a"}
        values: "0x4 10x35"
      - series: swimlet_regime{cluster="east",instance="a",regime="relaxed"}
        values: "1x80"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 7m30s
        alertname: SwimletHeartbeatRequestsUnavailable
        exp_alerts: []
  - name: "SwimletHeartbeatRequestsUnavailable: a rolling update of 20 minutes"
    interval: 30s
    input_series:
      - series: swimlet_heartbeat_request_nodes{cluster="east",instance="a",state="no_pod"}
        values: "0x2 50x40"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Left"}
        values: "0x2 50x40"
      - series: swimlet_regime{cluster="east",instance="a",regime="relaxed"}
        values: "1x80"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 18m
        alertname: SwimletHeartbeatRequestsUnavailable
        exp_alerts: []
  - name: "SwimletMembersMissing: 80 members, 100 nodes"
    interval: 30s
    input_series:
      - series: swimlet_mesh_members{cluster="east",instance="a",state="alive"}
        values: "103x4 80x40"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Alive"}
        values: "100x4 80x40"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="AgentMissing"}
        values: "0x4 20x40"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersMissing
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "The mesh has 80 live members, more than 10% below the number of monitored nodes"
              description: "Many nodes are down or have lost their agent. Fewer agents can confirm a failure, and nodes without one are monitored only through their kubelet port and heartbeats."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmembersmissing"
  - name: "SwimletMembersMissing: only virtual nodes have no agent"
    interval: 30s
    input_series:
      - series: swimlet_mesh_members{cluster="east",instance="a",state="alive"}
        values: "103x60"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Alive"}
        values: "100x60"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Unmonitored"}
        values: "50x60"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersMissing
        exp_alerts: []
  - name: "SwimletAgentMissing: an agent was killed"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="AgentMissing",state="running"}
        values: "_x4 120x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletAgentMissing
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "The swimlet agent is not responding on the live node n4"
              description: "The kubelet responds but the agent does not. The agent may have crashed, be starved of CPU, or be blocked on UDP 10270. swimlet checks the kubelet directly, which is slower."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletagentmissing"
  - name: "SwimletAgentMissing: four nodes reboot, one after the other"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n0",verdict="AgentMissing",state="running"}
        values: "0x11 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="AgentMissing",state="running"}
        values: "_x10 300x11 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="AgentMissing",state="running"}
        values: "_x20 600x11 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="AgentMissing",state="running"}
        values: "_x30 900x11 stale"
    alert_rule_test:
      - eval_time: 18m
        alertname: SwimletAgentMissing
        exp_alerts: []
  - name: "SwimletAgentLeft: an agent was evicted and is not started again"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Left",state="running"}
        values: "_x4 120x60"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletAgentLeft
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "The swimlet agent shut down and has not returned on node n4"
              description: "The agent left the mesh gracefully, for example after an eviction or in a stuck rollout. swimlet checks the kubelet directly, which is slower."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletagentleft"
  - name: "SwimletAgentLeft: a rolling update of 20 minutes"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n0",verdict="Left",state="running"}
        values: "0x11 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n1",verdict="Left",state="running"}
        values: "_x10 300x11 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n2",verdict="Left",state="running"}
        values: "_x20 600x11 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n3",verdict="Left",state="running"}
        values: "_x30 900x11 stale"
    alert_rule_test:
      - eval_time: 18m
        alertname: SwimletAgentLeft
        exp_alerts: []
  - name: "SwimletMeshCutOff: a node is cut off from its peers"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="MeshCutOff",state="running"}
        values: "_x4 120x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletMeshCutOff
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "Peers cannot reach node n4, which can still reach the API server"
              description: "Its kubelet sends heartbeats, so the node stays Ready and its pods stay in Services. Other nodes probably cannot reach those pods."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmeshcutoff"
  - name: "SwimletMeshCutOff: for a minute"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="MeshCutOff",state="running"}
        values: "_x4 120x2 stale"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletMeshCutOff
        exp_alerts: []
  - name: "SwimletUnverifiable: a silent node with no path to it"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unverifiable",state="suspect"}
        values: "_x4 120x2 stale"
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unverifiable",state="unconfirmed"}
        values: "_x7 120x20"
    alert_rule_test:
      - eval_time: 7m30s
        alertname: SwimletUnverifiable
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              affected_node: "n4"
            exp_annotations:
              summary: "swimlet cannot verify the failure of the unresponsive node n4"
              description: "Too few peers had a working path to the node to confirm a failure. swimlet waits instead for its kubelet to stop answering through the API server, which is slower. Check the node, and the ports between the nodes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletunverifiable"
  - name: "SwimletUnverifiable: an unreachable node that is marked"
    interval: 30s
    input_series:
      - series: swimlet_node_problem_start_time_seconds{cluster="east",instance="a",affected_node="n4",verdict="Unreachable",state="marked"}
        values: "_x4 120x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: SwimletUnverifiable
        exp_alerts: []
  - name: "SwimletKubeletsOutOfReach: a new policy closes 10250 while the agents answer"
    interval: 30s
    input_series:
      - series: swimlet_baseline_paths{cluster="east",instance="a"}
        values: "100x4 40x40"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Alive"}
        values: "100x44"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletKubeletsOutOfReach
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "The leader reaches only 40 kubelets, fewer than 90% of the live nodes"
              description: "Failures of the other nodes may be detected late. Allow TCP 10250 from the nodes that run a swimlet aggregator to all nodes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletkubeletsoutofreach"
  - name: "SwimletKubeletsOutOfReach: agents do not reach each other's kubelets, which many firewalls forbid"
    interval: 30s
    input_series:
      - series: swimlet_baseline_paths{cluster="east",instance="a"}
        values: "100x44"
      - series: swimlet_baseline_paths{cluster="east",instance="n1"}
        values: "0x44"
      - series: swimlet_nodes{cluster="east",instance="a",verdict="Alive"}
        values: "100x44"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletKubeletsOutOfReach
        exp_alerts: []
  - name: "SwimletManyCutOffFromApi: a shared cause has lasted for half an hour"
    interval: 30s
    input_series:
      - series: swimlet_shared_cause_nodes{cluster="east",instance="a"}
        values: "12x80"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
    alert_rule_test:
      - eval_time: 30m
        alertname: SwimletManyCutOffFromApi
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "More than 10% of the nodes lack proof of life at once"
              description: "swimlet assumes a shared cause, such as the API server, its load balancer or failing heartbeat requests, and delays marking the nodes whose pods may still serve. Run kubectl swimlet doctor to see which check fails on which nodes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanycutofffromapi"
  - name: "SwimletManyCutOffFromApi: only a follower counts one"
    interval: 30s
    input_series:
      - series: swimlet_shared_cause_nodes{cluster="east",instance="b"}
        values: "12x80"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x240"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x240"
    alert_rule_test:
      - eval_time: 30m
        alertname: SwimletManyCutOffFromApi
        exp_alerts: []
  - name: "SwimletManyCutOffFromApi: the load balancer of the API server fails"
    interval: 30s
    input_series:
      - series: swimlet_notices_total{cluster="east",instance="a",kind="api_cut_off_many"}
        values: "0x4 1x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletManyCutOffFromApi
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "More than 10% of the nodes lack proof of life at once"
              description: "swimlet assumes a shared cause, such as the API server, its load balancer or failing heartbeat requests, and delays marking the nodes whose pods may still serve. Run kubectl swimlet doctor to see which check fails on which nodes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanycutofffromapi"
  - name: "SwimletManyCutOffFromApi: it happened before the first scrape"
    interval: 30s
    input_series:
      - series: swimlet_notices_total{cluster="east",instance="a",kind="api_cut_off_many"}
        values: "3x24"
    alert_rule_test:
      - eval_time: 5m
        alertname: SwimletManyCutOffFromApi
        exp_alerts: []
  - name: "SwimletManyCutOffFromApi: three nodes hung, and recovered five minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_notices_total{cluster="east",instance="a",kind="api_cut_off_many"}
        values: "0x4 1x30"
      - series: swimlet_shared_cause_nodes{cluster="east",instance="a"}
        values: "0x4 3x2 0x30"
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x80"
    alert_rule_test:
      - eval_time: 9m
        alertname: SwimletManyCutOffFromApi
        exp_alerts: []
  - name: "SwimletViewsDiffer: the mesh is split in two"
    interval: 30s
    input_series:
      - series: swimlet_mesh_members{cluster="east",instance="n1",state="alive"}
        values: "100x4 60x40"
      - series: swimlet_mesh_members{cluster="east",instance="n2",state="alive"}
        values: "100x4 40x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletViewsDiffer
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "Mesh members disagree on the number of live members by 20"
              description: "The mesh is partitioned, or some members are not receiving membership updates."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletviewsdiffer"
  - name: "SwimletViewsDiffer: updates are still spreading; clusters differ in size"
    interval: 30s
    input_series:
      - series: swimlet_mesh_members{cluster="east",instance="n1",state="alive"}
        values: "100x44"
      - series: swimlet_mesh_members{cluster="east",instance="n2",state="alive"}
        values: "98x44"
      - series: swimlet_mesh_members{cluster="west",instance="n3",state="alive"}
        values: "5x44"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletViewsDiffer
        exp_alerts: []
  - name: "SwimletLeaderOverloaded: the leader is throttled"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x8"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x8"
      - series: swimlet_aggregator_late_ratio{cluster="east",instance="a"}
        values: "0x4 0.7x3"
      - series: swimlet_aggregator_late_ratio{cluster="east",instance="b"}
        values: "0x8"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletLeaderOverloaded
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "The leading aggregator is short of CPU"
              description: "It runs late for over a quarter of the time, which delays marks. Remove any CPU limit from the aggregators, and raise their CPU request."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletleaderoverloaded"
  - name: "SwimletLeaderOverloaded: one brief stall, and a throttled standby"
    interval: 30s
    input_series:
      - series: swimlet_aggregator_leader{cluster="east",instance="a"}
        values: "1x8"
      - series: swimlet_aggregator_leader{cluster="east",instance="b"}
        values: "0x8"
      - series: swimlet_aggregator_late_ratio{cluster="east",instance="a"}
        values: "0.1x7 0.7"
      - series: swimlet_aggregator_late_ratio{cluster="east",instance="b"}
        values: "0.7x8"
    alert_rule_test:
      - eval_time: 4m
        alertname: SwimletLeaderOverloaded
        exp_alerts: []
  - name: "SwimletMembersStarved: an agent gets no CPU"
    interval: 30s
    input_series:
      - series: swimlet_mesh_local_health{cluster="east",instance="n1"}
        values: "0x4 8x40"
      - series: swimlet_mesh_local_health{cluster="east",instance="n2"}
        values: "0x44"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersStarved
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              instance: "n1"
            exp_annotations:
              summary: "A swimlet pod on n1 is degraded by CPU starvation or packet loss"
              description: "It often gets no answer from peers that others reach. swimlet ignores its failure reports, so fewer peers can confirm a node failure. Check its node for CPU throttling and packet loss."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmembersstarved"
  - name: "SwimletMembersStarved: slow, but counted"
    interval: 30s
    input_series:
      - series: swimlet_mesh_local_health{cluster="east",instance="n1"}
        values: "4x44"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletMembersStarved
        exp_alerts: []
  - name: "SwimletCertificateExpiresSoon: two hours are left"
    interval: 30s
    input_series:
      - series: swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="n1"}
        values: "7200x60"
      - series: swimlet_certificate_lifetime_seconds{cluster="east",instance="n1"}
        values: "259200x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletCertificateExpiresSoon
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              instance: "n1"
            exp_annotations:
              summary: "The certificate of a swimlet pod on n1 expires within 24 hours"
              description: "Renewal is overdue. Check the pod's log for the cause. Renewed certificate files are loaded without a restart."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpiressoon"
  - name: "SwimletCertificateExpiresSoon: renewed in time"
    interval: 30s
    input_series:
      - series: swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="n1"}
        values: "7200x10 259200x50"
      - series: swimlet_certificate_lifetime_seconds{cluster="east",instance="n1"}
        values: "259200x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletCertificateExpiresSoon
        exp_alerts: []
  - name: "SwimletCertificateExpiresSoon: it never lives longer than an hour"
    interval: 30s
    input_series:
      - series: swimlet_certificate_expiry_timestamp_seconds{cluster="east",instance="n1"}
        values: "2400x60"
      - series: swimlet_certificate_lifetime_seconds{cluster="east",instance="n1"}
        values: "3600x60"
    alert_rule_test:
      - eval_time: 15m
        alertname: SwimletCertificateExpiresSoon
        exp_alerts: []
  - name: "SwimletApiErrors: half of them are throttled"
    interval: 30s
    input_series:
      - series: swimlet_api_requests_total{cluster="east",instance="a",code="429"}
        values: "0+10x40"
      - series: swimlet_api_requests_total{cluster="east",instance="a",code="none"}
        values: "0x40"
      - series: swimlet_api_requests_total{cluster="east",instance="a",code="200"}
        values: "0+10x40"
    alert_rule_test:
      - eval_time: 16m
        alertname: SwimletApiErrors
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "50% of swimlet's API server requests are failing"
              description: "Requests are throttled, time out or return server errors. swimlet needs a working API server to check heartbeats and mark nodes, so it marks nodes late or not at all."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletapierrors"
  - name: "SwimletApiErrors: the API server restarts"
    interval: 30s
    input_series:
      - series: swimlet_api_requests_total{cluster="east",instance="a",code="503"}
        values: "0x10 10x40"
      - series: swimlet_api_requests_total{cluster="east",instance="a",code="200"}
        values: "0+20x50"
    alert_rule_test:
      - eval_time: 16m
        alertname: SwimletApiErrors
        exp_alerts: []
  - name: "SwimletRestartLoop: an agent is OOM-killed every few minutes"
    interval: 30s
    input_series:
      - series: swimlet_start_time_seconds{cluster="east",instance="10.0.0.1:10272",node="n1"}
        values: "0x7 240x7 480x7 720x7 960x30"
    alert_rule_test:
      - eval_time: 20m
        alertname: SwimletRestartLoop
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              node: "n1"
              instance: "10.0.0.1:10272"
            exp_annotations:
              summary: "A swimlet pod on n1 restarts repeatedly"
              description: "It restarted at least four times in 30 minutes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletrestartloop"
  - name: "SwimletRestartLoop: its last restart was five minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_start_time_seconds{cluster="east",instance="10.0.0.1:10272",node="n1"}
        values: "0x7 240x7 480x7 720x7 960x30"
    alert_rule_test:
      - eval_time: 21m
        alertname: SwimletRestartLoop
        exp_alerts: []
  - name: "SwimletRestartLoop: an upgrade and two reboots"
    interval: 30s
    input_series:
      - series: swimlet_start_time_seconds{cluster="east",instance="10.0.0.1:10272",node="n1"}
        values: "0x7 240x7 480x7 720x30"
    alert_rule_test:
      - eval_time: 13m
        alertname: SwimletRestartLoop
        exp_alerts: []
  - name: "SwimletRestartLoop: each process of a crash loop is scraped once"
    interval: 30s
    input_series:
      - series: swimlet_start_time_seconds{cluster="east",instance="10.0.0.1:10272",node="n1"}
        values: "0x2 stale _ 140 stale _x2 260 stale _x2 380 stale _x2 500 stale"
    alert_rule_test:
      - eval_time: 8m
        alertname: SwimletRestartLoop
        exp_alerts: []
      - eval_time: 9m
        alertname: SwimletRestartLoop
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: "swimlet-system"
              cluster: "east"
              node: "n1"
              instance: "10.0.0.1:10272"
            exp_annotations:
              summary: "A swimlet pod on n1 restarts repeatedly"
              description: "It restarted at least four times in 30 minutes."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletrestartloop"
  - name: "SwimletQueueOverflow: one drop a scrape"
    interval: 30s
    input_series:
      - series: swimlet_queue_dropped_total{cluster="east",instance="a",queue="events"}
        values: "0+1x80"
    alert_rule_test:
      - eval_time: 30m
        alertname: SwimletQueueOverflow
        exp_alerts:
          - exp_labels:
              severity: info
              namespace: "swimlet-system"
              cluster: "east"
              queue: "events"
            exp_annotations:
              summary: "The events queue keeps overflowing"
              description: "A bounded internal queue has been dropping items for 15 minutes. The process is overloaded or the API server is slow."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletqueueoverflow"
  - name: "SwimletQueueOverflow: a burst after a mass failure"
    interval: 30s
    input_series:
      - series: swimlet_queue_dropped_total{cluster="east",instance="a",queue="events"}
        values: "0x10 500x70"
    alert_rule_test:
      - eval_time: 30m
        alertname: SwimletQueueOverflow
        exp_alerts: []
  - name: "SwimletQueueOverflow: the drops ended five minutes ago"
    interval: 30s
    input_series:
      - series: swimlet_queue_dropped_total{cluster="east",instance="a",queue="events"}
        values: "0+1x40 40x20"
    alert_rule_test:
      - eval_time: 25m
        alertname: SwimletQueueOverflow
        exp_alerts: []
  - name: "SwimletVersionSkew: a roll-out is stuck"
    interval: 30s
    input_series:
      - series: swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}
        values: "1x1000"
      - series: swimlet_build_info{cluster="east",instance="n2",role="agent",version="0.2.0"}
        values: "1x1000"
    alert_rule_test:
      - eval_time: 7h
        alertname: SwimletVersionSkew
        exp_alerts:
          - exp_labels:
              severity: info
              namespace: "swimlet-system"
              cluster: "east"
            exp_annotations:
              summary: "2 versions of swimlet have been running for over 6 hours"
              description: "A rollout is probably stuck. Adjacent releases are compatible, but finish the rollout or roll it back."
              runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletversionskew"
  - name: "SwimletVersionSkew: a roll-out of two hours"
    interval: 30s
    input_series:
      - series: swimlet_build_info{cluster="east",instance="n1",role="agent",version="0.1.0"}
        values: "1x240 _x760"
      - series: swimlet_build_info{cluster="east",instance="n2",role="agent",version="0.2.0"}
        values: "1x1000"
    alert_rule_test:
      - eval_time: 7h
        alertname: SwimletVersionSkew
        exp_alerts: []
