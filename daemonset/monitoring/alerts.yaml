# swimlet's alerts, the most urgent first. After a change, run `cargo run -p swimlet-monitoring` to update
# prometheusrule.yaml. Each alert needs cases in alerts.test.yaml and a runbook in docs/operate/alerts.md.
#
# - A missed failure, a false positive and a mass failure are critical. An outage of swimlet itself is critical
#   only where Kubernetes leaves detection to it (`swimlet_backstop`). No text may assume that Kubernetes detects failures.
# - Planned work (docs/operate/alerts.md#planned-work) fires no critical alert, except SwimletLastEndpointLost.
#   0.6.0 lacks `swimlet_brake_planned`, the label `held` and the fencer's label `planned`, hence `unless` and `!="true"`.
# - An alert about a node names it in the label `affected_node`, because `node` is that of the scraped pod. Thus `for`
#   applies to each node, and a rolling upgrade or reboot fires nothing.
# - An alert ends within five minutes of its cause, so a longer range needs a second condition.
# - Gauges are read from the leader, because a standby's can be stale. A standby aggregator names no nodes.
# - Each alert has the label `namespace`, without which an AlertmanagerConfig does not match it. It is a constant,
#   because not every series has one. Helm and kustomize replace it.
# - Sums are by the optional label `cluster`. No rule depends on the name of the scrape job.
# - A range of 2 minutes bridges a change of leader. In `last_over_time((FIRES or 0 * ENDED)[2m:15s]) > 0`, the latest
#   known state wins, so the alert does not wait for that range to end.
#
# The rules must give the same result on VictoriaMetrics, and with intervals of up to a minute:
#
# - Every subquery has a step. The default is the evaluation interval on Prometheus, and 5 minutes with vmalert.
# - No rule uses `changes`, `increase` or `delta`. VictoriaMetrics counts a series' first sample, and only Prometheus
#   extrapolates. `rate(x) > 0` shows that a counter rose. `last_over_time(x) - min_over_time(x)` shows by how much,
#   since any reset.
# - `timestamp(x)` is always combined with `x`, because on VictoriaMetrics it outlasts a stale series.
# - Templates read the label `cluster` with `index`. With vmalert, a missing field is nil, which fails the whole rule.
groups:
  - name: swimlet
    rules:
      # Aggregators that are down or cannot read the API server report no backstop, so the last known one counts for a day.
      - alert: SwimletNoDetector
        expr: |-
          label_replace(
            max by (cluster) (swimlet_mode_nodes{mode="observe"}) > 0
            and on (cluster) swimlet_backstop{backstop="nothing"} == 1,
            "reason", "observe", "", ""
          )
          or label_replace(
            last_over_time((
              max by (cluster) (swimlet_backstop{backstop="nothing"} == 1)
              or 0 * max by (cluster) (swimlet_backstop{backstop="kubernetes"} == 1)
            )[1d:1m]) == 1
            unless on (cluster) swimlet_aggregator_leader == 1,
            "reason", "no_leader", "", ""
          )
        for: 1m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "Nothing marks failed nodes: {{ if eq $labels.reason \"observe\" }}swimlet only observes {{ $value }} node(s){{ else }}swimlet has no leader{{ end }}"
          description: "The controller managers leave failure detection to swimlet (KEP-6371). A node that fails now stays Ready, keeps its pods and gets new ones. Restore swimlet's enforcement, or Kubernetes' own detection."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodetector"
      # Where the backstop is unknown, a failure that stays unmarked for 20 minutes shows that there is none. The state is
      # no label, so that its changes do not restart the minute.
      - alert: SwimletFailedNodeUnmarked
        expr: |-
          max by (cluster, affected_node) (
            (
              time() - swimlet_node_problem_start_time_seconds{state=~"observe|pause|breaker|shared_cause|unwritten|unconfirmed|silent"}
              and on (cluster) swimlet_backstop{backstop="nothing"} == 1
            )
            or (
              time() - swimlet_node_problem_start_time_seconds{state="silent"}
              unless on (cluster) swimlet_backstop{backstop="kubernetes"} == 1
            )
            or (
              time() - swimlet_node_problem_start_time_seconds{state=~"observe|pause|breaker|shared_cause|unwritten"} >= 19 * 60
              unless on (cluster) swimlet_backstop{backstop="kubernetes"} == 1
            )
          )
        for: 1m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "Node {{ $labels.affected_node }} has failed, and nothing has marked it"
          description: "Its pods may still get traffic, and it may get new ones. Kubernetes leaves detection to swimlet, or has not marked the node in 15 minutes. Run `kubectl swimlet explain {{ $labels.affected_node }}` to see why swimlet has not."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfailednodeunmarked"
      # A kubelet that returns before its agent also reverts a mark, but peers then reach it within a minute.
      - alert: SwimletUnknownTakenBack
        expr: |-
          max by (cluster, affected_node) (
            swimlet_node_findings{finding="taken_back"}
            and on (cluster, affected_node) swimlet_node_problem_start_time_seconds{verdict="MeshCutOff"}
          )
        for: 2m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "False positive: swimlet marked node {{ $labels.affected_node }} Ready=Unknown while its kubelet was running"
          description: "The kubelet reverted the condition, and peers still cannot reach the node. Run `kubectl swimlet pause`, then `kubectl swimlet mark-pods`, and check the network between the nodes."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletunknowntakenback"
      - alert: SwimletBrakeOn
        expr: |-
          max by (cluster, brake) (swimlet_brake_engaged{brake=~"minority|share"} == 1 unless swimlet_brake_planned == 1)
        for: 1m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "Circuit breaker {{ $labels.brake }} has tripped: swimlet marks only nodes whose heartbeats have also stopped"
          description: "An aggregator sees half of the nodes or fewer (minority), which is a large outage or a network partition, or a pool has reached the maxMarked of its NodeLivenessPolicy (share). While this applies to the leader, it marks an unreachable node only after its kubelet has left a heartbeat request unanswered for at least 15 s, or has sent no heartbeat for two heartbeat periods."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletbrakeon"
      # The breaker can reset after a minute, so its range lasts until three nodes have been down for longer than a brief pause.
      # The second range also covers nodes that boot a little later than the rest. The value is the outage's recent peak.
      - alert: SwimletManyNodesFell
        expr: |-
          max by (cluster) (max_over_time(swimlet_nodes_down{planned="false"}[4m]) or 0 * swimlet_brake_engaged{brake="graded"})
          and on (cluster) (
            max_over_time((swimlet_brake_engaged{brake="graded"} == 1 unless swimlet_brake_planned == 1)[3m:15s])
            or max_over_time(count by (cluster) (
              max by (cluster, affected_node) (
                timestamp(swimlet_node_down_start_time_seconds) - swimlet_node_down_start_time_seconds{planned="false",held!="true",alone="false"}
              ) >= 90
            )[4m:15s]) >= 3
          )
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "{{ if ge $value 3.0 }}{{ $value }} nodes have failed{{ else }}More than 10% of the nodes became unreachable within a minute{{ end }}"
          description: >-
            A rack, a zone or the node network may have failed.
            {{- with printf `count by (affected_service) (swimlet_node_lost_services{cluster=%q,plan="none"})` (index $labels `cluster`) | query | sortByLabel "affected_service" }}
            Services without a ready endpoint include
            {{- range $i, $lost := . }}{{ if lt $i 3 }}{{ if $i }},{{ end }} {{ $lost.Labels.affected_service }}{{ end }}{{ end }}.
            {{- end }}
            Run `kubectl swimlet status` for the nodes and what swimlet has marked.
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanynodesfell"
      # An outage is timed at each scrape. The verdict, cause and mark are no labels, because a change would start a new
      # alert. The two exceptions are SwimletManyNodesFell, whose shorter time lets it start first, and
      # SwimletFailedNodeUnmarked. That one is repeated, because a subquery on VictoriaMetrics loses a new series until
      # its second sample.
      - alert: SwimletNodeDown
        expr: |-
          last_over_time((
            max by (cluster, affected_node) (
              timestamp(swimlet_node_down_start_time_seconds) - swimlet_node_down_start_time_seconds{planned="false",held!="true"}
            ) >= 120
            unless on (cluster, affected_node) (
              swimlet_node_down_start_time_seconds{alone="false"}
              and on (cluster) max_over_time(count by (cluster) (
                max by (cluster, affected_node) (
                  timestamp(swimlet_node_down_start_time_seconds) - swimlet_node_down_start_time_seconds{planned="false",held!="true",alone="false"}
                ) >= 90
              )[4m:15s]) >= 3
            )
            unless on (cluster, affected_node) (
              swimlet_node_problem_start_time_seconds{state=~"observe|pause|breaker|shared_cause|unwritten|unconfirmed|silent"}
              and on (cluster) swimlet_backstop{backstop="nothing"} == 1
            )
            or 0 * max by (cluster, affected_node) (
              swimlet_node_problem_start_time_seconds{state="recovered"} or swimlet_node_down_start_time_seconds{held="true"}
            )
          )[2m:15s]) > 0
          unless on (cluster, affected_node) (
            swimlet_node_problem_start_time_seconds{state=~"observe|pause|breaker|shared_cause|unwritten|unconfirmed|silent"}
            and on (cluster) swimlet_backstop{backstop="nothing"} == 1
          )
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "Node {{ $labels.affected_node }} is down{{ range printf `topk(1, swimlet_node_down_start_time_seconds{cluster=%q,affected_node=%q})` (index $labels `cluster`) $labels.affected_node | query }} (verdict: {{ .Labels.verdict }}, cause: {{ .Labels.cause }}, marked: {{ .Labels.marked }}){{ end }}"
          description: >-
            {{ $node := printf `cluster=%q,affected_node=%q` (index $labels `cluster`) $labels.affected_node }}
            {{- range printf `topk(1, swimlet_node_lost_services{%s})` $node | query }}
            {{- if gt .Value 1.0 }}{{ .Value }} Services, such as {{ .Labels.affected_service }}, have
            {{- else }}Service {{ .Labels.affected_service }} has{{ end }} no ready endpoint elsewhere.
            {{ end }}
            {{- range printf `max(swimlet_node_pods{%s,outcome="left_early"})` $node | query -}}
            {{ .Value }} pod(s) left their Services early.
            {{ end }}
            {{- with printf `max by (outcome) (swimlet_node_pods{%s,outcome!="left_early"})` $node | query | sortByLabel "outcome" -}}
            Pods that waited, by reason:
            {{- range $i, $pods := . }}{{ if $i }},{{ end }} {{ $pods.Value }} {{ $pods.Labels.outcome }}{{ end }}.
            {{ end -}}
            Run `kubectl swimlet explain {{ $labels.affected_node }}`. Boot or repair the machine. If that takes longer, run
            `kubectl swimlet pause --node {{ $labels.affected_node }} --for 4h`, or delete the Node.
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodedown"
      # The offset takes the place of `for`, which the outer range would satisfy after a single sample. A new leader may
      # list the node before it has read the Services, so the gauge's absence does not end the alert at once.
      - alert: SwimletLastEndpointLost
        expr: |-
          last_over_time((
            max by (cluster, affected_node) (swimlet_node_lost_services{plan=~"cordon|reclaim"})
            and on (cluster, affected_node) max_over_time(swimlet_node_lost_services{plan=~"cordon|reclaim"}[2m] offset 1m)
            or 0 * max by (cluster, affected_node) (
              swimlet_node_problem_start_time_seconds{state="recovered"} or swimlet_node_lost_services{plan="hold"}
            )
          )[2m:15s]) > 0
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: >-
            Node {{ $labels.affected_node }} is down and had the last ready endpoint of
            {{ $lost := printf `swimlet_node_lost_services{cluster=%q,affected_node=%q}` (index $labels `cluster`) $labels.affected_node }}
            {{- range printf `topk(1, %s) or on (affected_node) topk(1, last_over_time(%s[4m]))` $lost $lost | query }}
            {{- if gt .Value 1.0 }}{{ .Value }} Services, such as{{ else }}Service{{ end }} {{ .Labels.affected_service }}
            {{- else }}a Service{{ end }}
          description: "The node was cordoned or reclaimed by its cloud, and no other pod has taken over for a minute. Run `kubectl swimlet explain {{ $labels.affected_node }}`. Start the Service's pods on another node, or boot this one."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletlastendpointlost"
      # The default grace period is 40 or 50 s. The ranges bridge a restart of the aggregators.
      - alert: SwimletPausedWithoutFallback
        expr: |-
          (
            max by (cluster) (swimlet_paused and on (cluster, instance) swimlet_aggregator_leader == 1)
            or max by (cluster) (last_over_time(swimlet_paused[2m]))
          ) == 1
          and on (cluster) (
            max_over_time(swimlet_regime{regime=~"relaxed|external"}[2m]) == 1
            or max_over_time(swimlet_grace_period_seconds[2m]) > 60
          )
        for: 2m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "swimlet is paused, and Kubernetes' own detection is slow or off"
          description: "A node that fails now stays Ready for minutes, or until you resume. Run `kubectl swimlet resume`, or restore the default Leases and grace period."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpausedwithoutfallback"
      - alert: SwimletCoveredByNone
        expr: |-
          max by (cluster) (swimlet_brake_engaged{brake="covered-by-none"} == 1 unless swimlet_brake_planned == 1)
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "More than half of the agents shut down within 5 minutes"
          description: "The DaemonSet was deleted or a rollout is failing. Failures of these nodes take longer to detect, because fewer peers probe them and kubelets without an agent pod cannot be asked for a heartbeat. Marking is not restricted."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletcoveredbynone"
      - alert: SwimletUnsafeLeases
        expr: |-
          max by (cluster) (
            swimlet_unsafe_leases
            and on (cluster, instance) swimlet_aggregator_leader == 1
          ) == 1
        for: 1m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "Kubelets renew their Leases too slowly for the controller manager's grace period"
          description: "Kubernetes marks healthy nodes Ready=Unknown between heartbeats, so nodes flap and their pods drop out of Services. Raise node-monitor-grace-period on every controller manager, or restore the default Lease duration."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletunsafeleases"
      # The listed outcomes settle a decision. A withdrawn decision has none, but its node no longer counts as failed.
      # Planned nodes count as failed for as long as they are off.
      - alert: SwimletWriterStalled
        expr: |-
          sum by (cluster) (
            swimlet_nodes{verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"}
            and on (cluster, instance) swimlet_aggregator_leader == 1
          ) > 0
          and on (cluster)
          sum by (cluster) (
            rate(swimlet_decisions_total{verdict=~"Unreachable|KubeletDown|ApiCutOff|HeartbeatSilent"}[5m])
          ) > 0
          unless on (cluster)
          sum by (cluster) (
            rate(swimlet_condition_writes_total{outcome=~"written|would_write|superseded|gone"}[5m])
          ) > 0
          unless on (cluster)
          sum by (cluster) (swimlet_nodes_down{planned="false"}) == 0
        for: 1m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "swimlet detected failed nodes but is not marking them"
          description: "The leader decided to mark nodes Ready=Unknown, and no write has succeeded in the last 5 minutes. Check its permissions, admission webhooks and the API server."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletwriterstalled"
      # Marking the pods of a third of 5,000 nodes takes about a minute.
      - alert: SwimletPodsPending
        expr: |-
          max by (cluster, affected_node) (swimlet_node_findings{finding="pods_pending"})
        for: 2m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "Failed node {{ $labels.affected_node }} is Ready=Unknown, but its pods are still Ready"
          description: "The pods still receive traffic from their Services, and Kubernetes may never mark them. A pause, observe mode or API errors keep swimlet from doing so. Run `kubectl swimlet mark-pods`."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodspending"
      # Kubernetes often marks the pod within a minute, which ends the series but not the cause.
      - alert: SwimletPodMarkRefused
        expr: |-
          max by (cluster, affected_node, affected_pod, refusal) (max_over_time(swimlet_pod_mark_refused[15m]))
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "swimlet could not mark pod {{ $labels.affected_pod }} of failed node {{ $labels.affected_node }} ({{ $labels.refusal }})"
          description: "The pod's mark was refused or hung in the last 15 minutes, so the pod stayed in its Services. Check the admission webhooks and policies on pods/status."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodmarkrefused"
      # The metric already waits for a minute, and pods are evicted after five.
      - alert: SwimletMarkNotReverted
        expr: |-
          max by (cluster, affected_node) (swimlet_node_findings{finding="not_reverted"})
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "Live node {{ $labels.affected_node }} is still marked Ready=Unknown"
          description: "Its kubelet has not reverted the mark for a minute, and Kubernetes will evict its pods. Restart the kubelet."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmarknotreverted"
      - alert: SwimletEtcdRolledBack
        expr: |-
          max by (cluster) (swimlet_etcd_rolled_back) > 0
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "The revision of etcd went back, so kubelets may not revert a mark"
          description: "etcd was probably restored without a revision bump. Pause swimlet. Restart any API server that ran through the restore. Bump the revision, or restart every kubelet and then the aggregators. Then resume."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletetcdrolledback"
      # A release whose writes keep failing counts as stalled only after two minutes. `for` outlasts the first query of a
      # new fencer, before which it knows of no planned node.
      - alert: SwimletFenceStalled
        expr: |-
          max by (cluster, affected_node) (
            (
              swimlet_fence_findings{finding="stalled",planned!="true"}
              or (
                swimlet_fence_findings{finding="releasing",planned!="true"}
                and swimlet_fence_findings{finding="releasing"} offset 2m
              )
            )
            and on (cluster, instance) swimlet_fencer_leader == 1
          )
        for: 2m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "The fence of node {{ $labels.affected_node }} cannot continue without an operator"
          description: "The node's StatefulSet pods and volumes may stay on it until you act. Usually its fence device does not answer, rejects the request or does not cut the power. Run `kubectl get nodefences -o wide`."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfencestalled"
      # If a drain moves both the leader and Prometheus, nothing marks the old leader's series as stale.
      - alert: SwimletTwoLeaders
        expr: |-
          sum by (cluster) (swimlet_aggregator_leader and timestamp(swimlet_aggregator_leader) > time() - 75) > 1
        for: 1m
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "{{ $value }} aggregators report that they are the leader"
          description: "Only one aggregator should hold the leader election Lease. Look for a second installation, a stuck process, or several clusters scraped without a cluster label."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimlettwoleaders"
      - alert: SwimletCertificateExpired
        expr: |-
          max by (cluster, node, instance) (swimlet_certificate_expiry_timestamp_seconds - time() <= 0)
        labels:
          severity: critical
          namespace: "swimlet-system"
        annotations:
          summary: "The certificate of a swimlet pod on {{ or $labels.node $labels.instance }} has expired"
          description: "Other swimlet pods reject its new connections; existing connections keep working. Check its log for why renewal fails, and avoid restarts until it works."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpired"
      # Findings are already confirmed; `for` skips those that a restart of the CNI causes.
      - alert: SwimletPodNetworkUnhealthy
        expr: |-
          max by (cluster, kind, scope, affected_node) (
            swimlet_pod_network_node_findings or swimlet_pod_network_findings{scope="cluster"} > 0
          )
        for: 2m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The pod network has the fault {{ $labels.kind }} {{ with $labels.affected_node }}at node {{ . }}{{ else }}in the whole cluster{{ end }}"
          description: "Traffic between pods fails although the hosts answer. The nodes stay Ready and their pods stay in their Services. Run `kubectl swimlet network` for the details."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpodnetworkunhealthy"
      # A takeover lasts at most 14 s.
      - alert: SwimletNoLeader
        expr: |-
          count by (cluster) (swimlet_build_info)
          unless on (cluster)
          sum by (cluster) (swimlet_aggregator_leader) > 0
        for: 2m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "No aggregator is the leader: swimlet cannot mark failed nodes"
          description: "A node that fails now stays Ready until Kubernetes' own detection marks it, if that is on. SwimletNoDetector fires too if it is known to be off."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnoleader"
      - alert: SwimletAggregatorsMissing
        expr: |-
          count by (cluster) (swimlet_aggregator_leader) < 2
        for: 10m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Only one aggregator is running: failover is not possible"
          description: "Prometheus sees one aggregator; the default is three. If it fails, swimlet marks no nodes."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletaggregatorsmissing"
      - alert: SwimletAbsent
        expr: |-
          absent(swimlet_build_info)
        for: 10m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Prometheus has no swimlet metrics"
          description: "swimlet is not running, or Prometheus is not scraping it. Of the other swimlet alerts, only SwimletNoDetector can fire."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletabsent"
      - alert: SwimletWritesFailing
        expr: |-
          sum by (cluster) (
            last_over_time(swimlet_condition_writes_total{outcome="failed"}[10m])
            - min_over_time(swimlet_condition_writes_total{outcome="failed"}[10m])
          ) > 3
          and sum by (cluster) (rate(swimlet_condition_writes_total{outcome="failed"}[4m])) > 0
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "{{ printf \"%.0f\" $value }} attempts to mark a node Ready=Unknown failed in 10 minutes"
          description: "The API server rejected the requests or did not respond. swimlet re-evaluates each node and retries, so nodes may be marked late."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletwritesfailing"
      # The finding lasts for four minutes.
      - alert: SwimletRepeatedBriefMarks
        expr: |-
          max by (cluster, affected_node) (swimlet_node_findings{finding="brief_mark"})
          and on (cluster) sum by (cluster) (
            last_over_time(swimlet_brief_marks_total[15m]) - min_over_time(swimlet_brief_marks_total[15m])
          ) >= 3
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "swimlet keeps marking nodes that were only paused, such as {{ $labels.affected_node }}"
          description: "At least three Nodes were marked Ready=Unknown in 15 minutes, and were back within a minute of their failure, without a reboot. Each mark can start a failover or an eviction. Find what pauses the nodes, or lengthen the node mark delay."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletrepeatedbriefmarks"
      # The finding lasts for four minutes after the last incident.
      - alert: SwimletNodeFlapping
        expr: |-
          max by (cluster, affected_node) (swimlet_node_findings{finding="flapping"})
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Node {{ $labels.affected_node }} keeps losing its replicas"
          description: "They left their Services at least three times in 30 minutes. Run `kubectl swimlet history {{ $labels.affected_node }}`. Drain the node until you have found the cause."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodeflapping"
      - alert: SwimletWritesWithheld
        expr: |-
          max by (cluster, affected_node) (swimlet_node_problem_start_time_seconds{state=~"pause|breaker|shared_cause"})
        for: 5m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "swimlet is suppressing Ready=Unknown for the unresponsive node {{ $labels.affected_node }}"
          description: "A circuit breaker has tripped, many nodes have a shared cause, or writes are paused. Pods on the node may still be in Services."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletwriteswithheld"
      # Without a leader, any aggregator counts, so that a takeover does not restart the hour.
      - alert: SwimletPaused
        expr: |-
          (
            max by (cluster) (swimlet_paused and on (cluster, instance) swimlet_aggregator_leader == 1)
            or max by (cluster) (last_over_time(swimlet_paused[2m]))
          ) == 1
        for: 1h
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "swimlet has been paused for an hour"
          description: "It marks and fences no node. Run `kubectl swimlet status` for the reason, and `kubectl swimlet resume` if that no longer applies."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletpaused"
      - alert: SwimletHealthyNodeOnHold
        expr: |-
          max by (cluster, affected_node) (max_over_time(swimlet_node_findings{finding="healthy_on_hold"}[2m]))
        for: 30m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Node {{ $labels.affected_node }} has been healthy and on hold for 30 minutes"
          description: "If it fails, swimlet will not mark it, and no alert will page. If the work is done, run `kubectl swimlet resume --node {{ $labels.affected_node }}`."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimlethealthynodeonhold"
      # Built like SwimletNodeDown, for the nodes that it leaves out.
      - alert: SwimletPlannedNodeDown
        expr: |-
          last_over_time((
            max by (cluster, affected_node) (
              timestamp(swimlet_node_down_start_time_seconds) - swimlet_node_down_start_time_seconds
              unless swimlet_node_down_start_time_seconds{planned="false",held!="true"}
            )
            or 0 * max by (cluster, affected_node) (swimlet_node_problem_start_time_seconds{state="recovered"})
          )[2m:15s]) >= 3600
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Node {{ $labels.affected_node }} has been down for planned work for over an hour{{ range printf `topk(1, swimlet_node_down_start_time_seconds{cluster=%q,affected_node=%q})` (index $labels `cluster`) $labels.affected_node | query }} (verdict: {{ .Labels.verdict }}, cause: {{ .Labels.cause }}, marked: {{ .Labels.marked }}){{ end }}"
          description: "It is cordoned, on hold, in maintenance, being removed or reclaimed by its cloud. Finish the work on it, or delete the Node."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletplannednodedown"
      # A fencer that is down is still a scrape target, unlike one that was uninstalled. Only kube-state-metrics
      # knows a pod that never got an address.
      - alert: SwimletNoFencerLeader
        expr: |-
          count by (cluster) (
            (up and on (cluster, instance) last_over_time(swimlet_fencer_leader[6h]))
            or up{pod=~"swimlet-fencer-.+"}
            or kube_deployment_spec_replicas{deployment="swimlet-fencer"} > 0
          )
          unless on (cluster)
          sum by (cluster) (swimlet_fencer_leader) > 0
        for: 5m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "No fencer is the leader: swimlet cannot fence failed nodes"
          description: "Failed nodes keep their StatefulSet pods and volumes, and nodes that return keep the out-of-service taint."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnofencerleader"
      - alert: SwimletRepairsBlocked
        expr: |-
          max by (cluster, affected_node) (
            swimlet_fence_findings{finding="repair_blocked"}
            and on (cluster, instance) swimlet_fencer_leader == 1
          )
        for: 1m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Unhealthy node {{ $labels.affected_node }} is not repaired, because others in its pool are unhealthy too"
          description: "The fencer cuts no power, because the nodes may share a cause that a reboot does not fix. Check recent changes to the container runtime, the kubelet and the network plugin."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletrepairsblocked"
      # `for` is far above the default powerOffDelaySeconds, which an operator may raise to the boot time.
      - alert: SwimletFenceOverdue
        expr: |-
          max by (cluster, affected_node) (
            swimlet_fence_findings{finding="waiting"}
            and on (cluster, instance) swimlet_fencer_leader == 1
          )
        for: 30m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The fence of node {{ $labels.affected_node }} has not released its pods"
          description: "The node has been unreachable or unhealthy for 30 minutes and still has its pods. The fencer may be unable to reach the leading aggregator, or a pause, a hold or observe mode may block it."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfenceoverdue"
      # `for` is longer than the range, so that the failures must span five minutes.
      - alert: SwimletFenceActionsFailing
        expr: |-
          sum by (cluster, action) (rate(swimlet_fencer_actions_total{outcome="failed"}[4m])) > 0
        for: 9m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The fencer's action {{ $labels.action }} keeps failing"
          description: "A fence device or the API server rejects the fencer's requests. A fence cannot finish, or a node that has returned keeps the out-of-service taint."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfenceactionsfailing"
      # The devices are checked every five minutes.
      - alert: SwimletFenceDeviceFailing
        expr: |-
          max by (cluster, affected_node) (
            swimlet_fence_findings{finding="device_failing"}
            and on (cluster, instance) swimlet_fencer_leader == 1
          )
        for: 15m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "A fence device of node {{ $labels.affected_node }} fails its health check"
          description: "The fencer cannot use the device, so the node may not be fenced when it fails. Run `kubectl swimlet doctor`."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletfencedevicefailing"
      - alert: SwimletNodeFenced
        expr: |-
          max by (cluster, affected_node) (
            swimlet_fence_findings{finding="fenced"}
            and on (cluster, instance) swimlet_fencer_leader == 1
          )
        for: 15m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Fenced node {{ $labels.affected_node }} has not returned"
          description: "Its pods were released. It counts towards maxFenced until it returns or is deleted, so the next failure in its pool may not be fenced."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodefenced"
      # The metric already waits for a minute or more. The value is the time until Kubernetes marks the node.
      - alert: SwimletHeartbeatOverdue
        expr: |-
          min by (cluster, overdue_node) (
            swimlet_grace_period_seconds
            - on (cluster, instance) group_right () (swimlet_heartbeat_overdue_seconds > 0)
          )
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The heartbeat of node {{ $labels.overdue_node }} is overdue, although it is Ready and its checks pass"
          description: "Unless a heartbeat arrives, {{ if gt $value 0.0 }}Kubernetes marks it within about {{ $value | humanizeDuration }}{{ else }}Kubernetes may never mark it{{ end }}. swimlet waits for 15 minutes of silence, because a stalled watch looks the same. New pods may stay Pending there, and dead ones may stay in their Services. Read the kubelet's log."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletheartbeatoverdue"
      - alert: SwimletNodesUnreported
        expr: |-
          max by (cluster, affected_node) (swimlet_node_findings{finding="unreported"})
        for: 5m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The Ready condition of node {{ $labels.affected_node }} has not been updated for over 20 minutes"
          description: "By default a healthy kubelet updates it at least every 7.5 minutes, and a failed node is marked Ready=Unknown. Neither happened. The node may be down while its pods are still in Services."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletnodesunreported"
      # During a rollout, some agent has always just left.
      - alert: SwimletHeartbeatRequestsUnavailable
        expr: |-
          max by (cluster) (
            (
              min_over_time((
                sum by (cluster, instance) (swimlet_heartbeat_request_nodes{state=~"unsupported|no_pod"})
                - sum by (cluster, instance) (swimlet_nodes{verdict=~"Left|InMaintenance"})
              )[8m:1m]) > 0
              or (
                last_over_time(swimlet_heartbeat_requests_failed_total[30m]) - min_over_time(swimlet_heartbeat_requests_failed_total[30m]) > 3
                and rate(swimlet_heartbeat_requests_failed_total[4m]) > 0
              )
            )
            and on (cluster, instance) swimlet_regime{regime=~"relaxed|external"} == 1
            and on (cluster, instance) swimlet_aggregator_leader == 1
          )
        for: 2m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Node Leases are slow or off, and swimlet cannot ask every kubelet for a heartbeat"
          description: "Heartbeat requests fail, are off, or are not possible on some nodes. Some failures of these nodes take minutes to detect, and a healthy node that loses its peers can be marked. Fix the requests, or restore the default Leases."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletheartbeatrequestsunavailable"
      # Aggregators count as members too, so they can hide a few missing agents.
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
          namespace: "swimlet-system"
        annotations:
          summary: "The mesh has {{ $value }} live members, more than 10% below the number of monitored nodes"
          description: "Many nodes are down or have lost their agent. Fewer agents can confirm a failure, and nodes without one are monitored only through their kubelet port and heartbeats."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmembersmissing"
      - alert: SwimletAgentMissing
        expr: |-
          max by (cluster, affected_node) (swimlet_node_problem_start_time_seconds{verdict="AgentMissing",state!="recovered"})
        for: 10m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The swimlet agent is not responding on the live node {{ $labels.affected_node }}"
          description: "The kubelet responds but the agent does not. The agent may have crashed, be starved of CPU, or be blocked on UDP 10270. swimlet checks the kubelet directly, which is slower."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletagentmissing"
      - alert: SwimletAgentLeft
        expr: |-
          max by (cluster, affected_node) (swimlet_node_problem_start_time_seconds{verdict="Left",state!="recovered"})
        for: 15m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The swimlet agent shut down and has not returned on node {{ $labels.affected_node }}"
          description: "The agent left the mesh gracefully, for example after an eviction or in a stuck rollout. swimlet checks the kubelet directly, which is slower."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletagentleft"
      - alert: SwimletMeshCutOff
        expr: |-
          max by (cluster, affected_node) (swimlet_node_problem_start_time_seconds{verdict="MeshCutOff",state!="recovered"})
        for: 5m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Peers cannot reach node {{ $labels.affected_node }}, which can still reach the API server"
          description: "Its kubelet sends heartbeats, so the node stays Ready and its pods stay in Services. Other nodes probably cannot reach those pods."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmeshcutoff"
      - alert: SwimletUnverifiable
        expr: |-
          max by (cluster, affected_node) (swimlet_node_problem_start_time_seconds{verdict="Unverifiable",state!="recovered"})
        for: 5m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "swimlet cannot verify the failure of the unresponsive node {{ $labels.affected_node }}"
          description: "Too few peers had a working path to the node to confirm a failure. swimlet waits instead for its kubelet to stop answering through the API server, which is slower. Check the node, and the ports between the nodes."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletunverifiable"
      # A new leader has checked every port long before this fires. A closed port counts as reached for 25 minutes.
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
          namespace: "swimlet-system"
        annotations:
          summary: "The leader reaches only {{ $value }} kubelets, fewer than 90% of the live nodes"
          description: "Failures of the other nodes may be detected late. Allow TCP 10250 from the nodes that run a swimlet aggregator to all nodes."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletkubeletsoutofreach"
      # The counter also shows a shared cause that ended between two scrapes.
      - alert: SwimletManyCutOffFromApi
        expr: |-
          max by (cluster) (
            swimlet_shared_cause_nodes
            and on (cluster, instance) swimlet_aggregator_leader == 1
          ) > 0
          or sum by (cluster) (rate(swimlet_notices_total{kind="api_cut_off_many"}[4m])) > 0
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "More than 10% of the nodes lack proof of life at once"
          description: "swimlet assumes a shared cause, such as the API server, its load balancer or failing heartbeat requests, and delays marking the nodes whose pods may still serve. Run kubectl swimlet doctor to see which check fails on which nodes."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmanycutofffromapi"
      # A join or a failure takes seconds to spread, and a new member starts with a partial list.
      - alert: SwimletViewsDiffer
        expr: |-
          max by (cluster) (swimlet_mesh_members{state="alive"})
          - min by (cluster) (swimlet_mesh_members{state="alive"})
          > clamp_min(0.02 * max by (cluster) (swimlet_mesh_members{state="alive"}), 2)
        for: 10m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "Mesh members disagree on the number of live members by {{ $value }}"
          description: "The mesh is partitioned, or some members are not receiving membership updates."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletviewsdiffer"
      # The threshold is that of `status` and `doctor`. A change of leader does not restart the minute.
      - alert: SwimletLeaderOverloaded
        expr: |-
          max by (cluster) (
            swimlet_aggregator_late_ratio
            and on (cluster, instance) swimlet_aggregator_leader == 1
          ) > 0.25
        for: 1m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The leading aggregator is short of CPU"
          description: "It runs late for over a quarter of the time, which delays marks. Remove any CPU limit from the aggregators, and raise their CPU request."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletleaderoverloaded"
      # The judge ignores a member's reports above 4 (verdict::constants::HEALTH_COUNTED_MAX).
      - alert: SwimletMembersStarved
        expr: |-
          max by (cluster, node, instance) (swimlet_mesh_local_health > 4)
        for: 10m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "A swimlet pod on {{ or $labels.node $labels.instance }} is degraded by CPU starvation or packet loss"
          description: "It often gets no answer from peers that others reach. swimlet ignores its failure reports, so fewer peers can confirm a node failure. Check its node for CPU throttling and packet loss."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletmembersstarved"
      # Renewal is due after a third of the lifetime, and a day is enough for a manual fix. Certificates that are
      # issued for two days or less are always close to expiry.
      - alert: SwimletCertificateExpiresSoon
        expr: |-
          max by (cluster, node, instance) (
            swimlet_certificate_expiry_timestamp_seconds - time() < 24 * 3600
            and swimlet_certificate_lifetime_seconds > 48 * 3600
          )
        for: 10m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "The certificate of a swimlet pod on {{ or $labels.node $labels.instance }} expires within 24 hours"
          description: "Renewal is overdue. Check the pod's log for the cause. Renewed certificate files are loaded without a restart."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletcertificateexpiressoon"
      - alert: SwimletApiErrors
        expr: |-
          sum by (cluster) (rate(swimlet_api_requests_total{code=~"429|500|502|503|504|none|other"}[5m]))
          / sum by (cluster) (rate(swimlet_api_requests_total[5m]))
          > 0.1
        for: 10m
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "{{ $value | humanizePercentage }} of swimlet's API server requests are failing"
          description: "Requests are throttled, time out or return server errors. swimlet needs a working API server to check heartbeats and mark nodes, so it marks nodes late or not at all."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletapierrors"
      # An upgrade and two reboots are three restarts. Each lowers the negated start time, which `resets` counts, at most
      # once a minute. The inner range finds a process that was scraped only once.
      - alert: SwimletRestartLoop
        expr: |-
          max by (cluster, node, instance) (
            resets((-max_over_time(swimlet_start_time_seconds[1m]))[30m:1m]) >= 4
            and max_over_time(swimlet_start_time_seconds[5m]) > min_over_time(swimlet_start_time_seconds[5m])
          )
        labels:
          severity: warning
          namespace: "swimlet-system"
        annotations:
          summary: "A swimlet pod on {{ or $labels.node $labels.instance }} restarts repeatedly"
          description: "It restarted at least four times in 30 minutes."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletrestartloop"
      - alert: SwimletQueueOverflow
        expr: |-
          sum by (cluster, queue) (rate(swimlet_queue_dropped_total[4m])) > 0
        for: 15m
        labels:
          severity: info
          namespace: "swimlet-system"
        annotations:
          summary: "The {{ $labels.queue }} queue keeps overflowing"
          description: "A bounded internal queue has been dropping items for 15 minutes. The process is overloaded or the API server is slow."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletqueueoverflow"
      # `for` is longer than a rollout of 5% of the nodes at a time.
      - alert: SwimletVersionSkew
        expr: |-
          count by (cluster) (count by (cluster, version) (swimlet_build_info)) > 1
        for: 6h
        labels:
          severity: info
          namespace: "swimlet-system"
        annotations:
          summary: "{{ $value }} versions of swimlet have been running for over 6 hours"
          description: "A rollout is probably stuck. Adjacent releases are compatible, but finish the rollout or roll it back."
          runbook_url: "https://repository.example/swimlet/blob/main/docs/operate/alerts.md#swimletversionskew"
  # Lets the dashboard tell "no alert fires" from "the rules are not loaded".
  - name: swimlet-dashboard
    rules:
      - record: swimlet:rules_loaded
        expr: vector(1)
