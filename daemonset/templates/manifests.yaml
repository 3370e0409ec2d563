{{- /*
This chart has no manifests of its own. It takes those of kustomize in base/, lays over them the patches of the
chosen components, as kustomize does, and then what the values say. A test holds both ways to the same objects.

Affinity, labels and annotations add to the manifests' own, so that no value can break a selector or put a pod on
Windows. Only a required node affinity keeps aggregators on control-plane nodes: the Recreate strategy would stop all of
them at once, and a StatefulSet would never replace a pod on a dead node. The chart does not own a namespace that the
user names, because Helm stores the release there before it creates any object.
*/ -}}
{{- if ne (toString .Values.enabled) "false" }}
{{- if and (eq .Values.mode "enforce") (eq (int .Values.aggregators) 0) }}
  {{- fail "mode is enforce, but with 0 aggregators nobody writes: set aggregators to 3, or mode to observe" }}
{{- end }}
{{- if and (eq .Values.certificates "pod-certificates") (semverCompare "<1.35-0" .Capabilities.KubeVersion.Version) }}
  {{- fail (printf "certificates is pod-certificates, which Kubernetes has from 1.35 on, and this is %s: use enrolment" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- $components := without (list .Values.size .Values.certificates) "medium" "enrolment" }}
{{- if (.Values.fencer | default dict).enabled }}
  {{- $components = append $components "fencer" }}
  {{- if .Values.fencer.deleteNodes }}{{ $components = append $components "node-deletion" }}{{ end }}
{{- end }}
{{- if .Values.controllerMetrics }}{{ $components = append $components "controller-metrics" }}{{ end }}
{{- range $value, $component := dict "podNetwork" "pod-network" "connectionCleaner" "connection-cleaner" }}
  {{- if (get $.Values $value | default dict).enabled }}
    {{- if ne $.Values.certificates "enrolment" }}
      {{- fail (printf "%s.enabled requires the built-in CA: set certificates to enrolment" $value) }}
    {{- end }}
    {{- $components = append $components $component }}
  {{- end }}
{{- end }}
{{- $values := include "swimlet.values" . | fromYaml }}
{{- $namespace := include "swimlet.namespace" . }}
{{- $labels := merge (dict "app.kubernetes.io/part-of" "swimlet") (.Values.commonLabels | default dict) }}
{{- $shippedRunbooks := printf "%s/blob/main/docs/operate/alerts.md" .Chart.Home }}
{{- $runbooks := .Values.runbookUrl | default $shippedRunbooks }}
{{- $files := list }}
{{- range $path, $_ := .Files.Glob "base/*.yaml" }}
  {{- $files = append $files $path }}
{{- end }}
{{- /* A namespace that the user named is the user's to create and delete. */ -}}
{{- if or .Values.namespace (eq $namespace .Release.Namespace) }}
  {{- $files = without $files "base/namespace.yaml" }}
{{- end }}
{{- if eq (toString .Values.markEndpoints) "false" }}
  {{- $files = without $files "base/endpoints.yaml" }}
{{- end }}
{{- range $component := $components }}
  {{- range $path, $_ := $.Files.Glob (printf "components/%s/*.yaml" $component) }}
    {{- if not (or (eq (base $path) "pods.yaml") ($.Files.Get (printf "base/%s" (base $path)))) }}
      {{- $files = append $files $path }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if .Values.monitoring }}
  {{- $files = concat $files (list "monitoring/podmonitors.yaml" "monitoring/prometheusrule.yaml") }}
{{- end }}
{{- range $path := $files }}
  {{- range splitList "\n---\n" ($.Files.Get $path) }}
    {{- $object := replace "swimlet-system" $namespace . | replace $shippedRunbooks $runbooks | fromYaml }}
    {{- $patches := list (dict "metadata" (dict "labels" $labels)) }}
    {{- range $component := $components }}
      {{- $names := list (base $path) }}
      {{- if has $object.kind (list "DaemonSet" "Deployment") }}{{ $names = append $names "pods.yaml" }}{{ end }}
      {{- range $names }}
        {{- $patch := $.Files.Get (printf "components/%s/%s" $component .) }}
        {{- if hasPrefix "base/" $path }}{{ $patches = append $patches (pick (fromYaml $patch) "spec" "data") }}{{ end }}
      {{- end }}
    {{- end }}
    {{- with get $values (base $path) }}{{ $patches = append $patches . }}{{ end }}
    {{- if hasPrefix "monitoring/" $path }}
      {{- $patches = append $patches (dict "metadata" (dict "labels" ($.Values.monitoringLabels | default dict))) }}
    {{- end }}
    {{- range $patches }}
      {{- $_ := include "swimlet.patch" (dict "object" $object "patch" (deepCopy .)) }}
    {{- end }}
    {{- if has $object.kind (list "DaemonSet" "Deployment") }}
      {{- $_ := include "swimlet.workload" (dict "root" $ "object" $object "role" (trimSuffix ".yaml" (base $path) | replace "network-probe" "podNetwork" | replace "connection-cleaner" "connectionCleaner")) }}
    {{- end }}
---
{{ toYaml $object }}
  {{- end }}
{{- end }}
{{- if .Values.monitoring }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: swimlet-dashboard
  namespace: {{ $namespace | quote }}
  labels: {{- merge (dict "grafana_dashboard" "1") $labels | toYaml | nindent 4 }}
data:
  swimlet.json: {{ .Files.Get "monitoring/dashboard.json" | replace $shippedRunbooks $runbooks | toJson }}
{{- end }}
{{- end }}
