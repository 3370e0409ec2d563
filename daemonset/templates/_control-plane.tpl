{{- /*
Applies components/control-plane to the aggregators' .pod if `aggregator.controlPlane` is `required`, or if it is `auto`
and each replica has a control-plane node to run on. `lookup` finds nothing without a cluster, as in `helm template`.
*/ -}}
{{- define "swimlet.controlPlane" -}}
{{- $choice := .values.controlPlane | default "auto" }}
{{- /* A template cannot evaluate the user's required node affinity, which may exclude those nodes. */ -}}
{{- if and (eq $choice "auto") (not .pod.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution) }}
  {{- $label := "node-role.kubernetes.io/control-plane" }}
  {{- $live := lookup "apps/v1" "Deployment" (include "swimlet.namespace" .root) "swimlet-aggregator" }}
  {{- $liveAffinity := dig "spec" "template" "spec" "affinity" "nodeAffinity" dict $live }}
  {{- $isPinned := get $liveAffinity "requiredDuringSchedulingIgnoredDuringExecution" | toJson | contains $label }}
  {{- $usable := 0 }}
  {{- range (lookup "v1" "Node" "" "").items }}
    {{- if hasKey (.metadata.labels | default dict) $label }}
      {{- if not (include "swimlet.obstacles" (dict "node" . "pod" $.pod "isPinned" $isPinned)) }}{{ $usable = add1 $usable }}{{ end }}
    {{- end }}
  {{- end }}
  {{- if and $usable (ge (int $usable) (int .root.Values.aggregators)) }}{{ $choice = "required" }}{{ end }}
{{- end }}
{{- if eq $choice "required" }}
  {{- $component := .root.Files.Get "components/control-plane/aggregator.yaml" | fromYaml }}
  {{- include "swimlet.add" (list .pod $component.spec.template.spec) }}
{{- end }}
{{- end }}

{{- /*
Prints the labels and taints that keep .pod off .node. For aggregators that are already pinned, a cordon or an outage
(the taints node.kubernetes.io/*) does not count, so an upgrade during maintenance does not release them.
*/ -}}
{{- define "swimlet.obstacles" -}}
{{- range $key, $value := .pod.nodeSelector }}
  {{- if not (and (hasKey $.node.metadata.labels $key) (eq (get $.node.metadata.labels $key) $value)) }}{{ $key }}{{ end }}
{{- end }}
{{- range $taint := dig "spec" "taints" list .node }}
  {{- $isTolerated := or (eq .effect "PreferNoSchedule") (and $.isPinned (hasPrefix "node.kubernetes.io/" .key)) }}
  {{- range $.pod.tolerations }}
    {{- if and
      (has (get . "key") (list "" $taint.key))
      (has (get . "effect") (list "" $taint.effect))
      (or (eq (get . "operator") "Exists") (eq (get . "value") (get $taint "value")))
    }}{{ $isTolerated = true }}{{ end }}
  {{- end }}
  {{- if not $isTolerated }}{{ .key }}{{ end }}
{{- end }}
{{- end }}
