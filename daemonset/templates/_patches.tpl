{{- /* swimlet needs a namespace that admits privileged pods, which `default` must not become. */ -}}
{{- define "swimlet.namespace" -}}
{{- if eq (toString .Values.namespace) "default" }}
  {{- fail "swimlet cannot run in the namespace default: set namespace to swimlet-system" }}
{{- end }}
{{- .Values.namespace | default (eq .Release.Namespace "default" | ternary "swimlet-system" .Release.Namespace) }}
{{- end }}

{{- /*
Prints the number of Linux nodes if it is 1 or 2. `lookup` finds none without a cluster, as in `helm template`. It reads
every Node in one response, so a large cluster is not asked.
*/ -}}
{{- define "swimlet.fewNodes" -}}
{{- $count := 0 }}
{{- range and (ne .Values.size "large") (lookup "v1" "Node" "" "").items | default list }}
  {{- if eq (dig "metadata" "labels" "kubernetes.io/os" "" .) "linux" }}{{ $count = add1 $count }}{{ end }}
{{- end }}
{{- if and $count (lt (int $count) 3) }}{{ $count }}{{ end }}
{{- end }}

{{- /* What the values say, as patches of the files in base/ and components/. */ -}}
{{- define "swimlet.values" -}}
{{- /* `helm upgrade --reuse-values` from an older chart leaves these values unset. */ -}}
{{- $heartbeatRequests := .Values.heartbeatRequests | default "always" -}}
{{- $nodeMarkDelay := ternary "0s" (.Values.nodeMarkDelay | default "40s" | toString) (eq (toString .Values.nodeMarkDelay) "0") -}}
{{- if not (regexMatch "^(([12]?[0-9]{1,2}|300)s|[0-5]m|[0-4]m[1-5]?[0-9]s)$" $nodeMarkDelay) }}
  {{- fail (printf "nodeMarkDelay is %q, but must be a duration with a unit, from 0s to 5m, such as 40s or 1m30s" $nodeMarkDelay) }}
{{- end -}}
{{- $nodeRequests := ne (toString .Values.nodeRequests) "false" -}}
{{- $markEndpoints := ne (toString .Values.markEndpoints) "false" -}}
{{- $restorePods := ne (toString .Values.restorePods) "false" -}}
{{- $markHungHosts := ne (toString .Values.markHungHosts) "false" -}}
{{- $settings := list . .Values.clusterId .Values.mode .Values.profile $nodeMarkDelay $heartbeatRequests $nodeRequests $markEndpoints $restorePods $markHungHosts -}}
config.yaml:
  data:
    cluster-id: {{ .Values.clusterId | quote }}
    mode: {{ .Values.mode }}
    profile: {{ .Values.profile }}
    node-mark-delay: {{ $nodeMarkDelay }}
    heartbeat-requests: {{ $heartbeatRequests }}
    node-requests: {{ $nodeRequests | quote }}
    mark-endpoints: {{ $markEndpoints | quote }}
    restore-pods: {{ $restorePods | quote }}
    mark-hung-hosts: {{ $markHungHosts | quote }}
    {{- if kindIs "slice" .Values.waitForNodeSelectors }}
    wait-for-node-selectors: {{ join "; " .Values.waitForNodeSelectors | quote }}
    {{- $settings = append $settings (toJson .Values.waitForNodeSelectors) }}
    {{- end }}
    {{- if eq (toString .Values.livenessSource) "external" }}
    liveness-source: external
    {{- $settings = append $settings "external" }}
    {{- end }}
    {{- with .Values.controllerMetrics }}
    controller-metrics: {{ join "," . | quote }}
    {{- $settings = concat $settings . }}
    {{- end }}
{{- if not $restorePods }}
restore.yaml:
  rules: null
{{- end }}
service.yaml:
  spec:
    ports:
      - name: mesh
        port: {{ include "swimlet.port" (list . "aggregator" "mesh") }}
agent.yaml:
  spec:
    template: {{- include "swimlet.pod" (list . .Values.clusterId) | nindent 6 }}
aggregator.yaml:
  spec:
    # Each needs its own node, and a Pending one would fail `helm install --wait`.
    replicas: {{ min .Values.aggregators (include "swimlet.fewNodes" . | default .Values.aggregators) }}
    template: {{- include "swimlet.pod" $settings | nindent 6 }}
{{- if gt (int .Values.aggregators) 3 }}
disruption.yaml:
  spec:
    # All but one, as a share, so that it cannot block a single replica.
    maxUnavailable: {{ div (mul 100 (sub .Values.aggregators 1)) .Values.aggregators }}%
{{- end }}
network-probe.yaml:
  spec:
    template: {{- include "swimlet.pod" (list . .Values.clusterId) | nindent 6 }}
connection-cleaner.yaml:
  spec:
    template: {{- include "swimlet.pod" (list . .Values.clusterId) | nindent 6 }}
{{- $fencer := .Values.fencer | default dict }}
fencer.yaml:
  spec:
    template:
      spec:
        containers:
          - name: swimlet
            image: {{ $fencer.image | default .Values.image | quote }}
            {{- with .Values.imagePullPolicy }}
            imagePullPolicy: {{ . }}
            {{- end }}
            {{- with $fencer.agents }}
            env:
              - name: SWIMLET_FENCE_AGENTS
                value: {{ join "," . | quote }}
            {{- end }}
        {{- with .Values.imagePullSecrets }}
        imagePullSecrets:
          {{- range . }}
          - {{ kindIs "map" . | ternary . (dict "name" .) | toJson }}
          {{- end }}
        {{- end }}
{{- /* An empty list of names would allow every Secret. */}}
{{- with $fencer.secrets }}
fencer-secrets.yaml:
  rules:
    - apiGroups: [""]
      resources: [secrets]
      resourceNames: {{ toJson . }}
      verbs: [get]
{{- end }}
{{- end }}

{{- /* Of the values, and the settings that these pods read at their start: with others they are replaced. */ -}}
{{- define "swimlet.pod" -}}
metadata:
  annotations:
    swimlet.dev/settings: {{ rest . | join " " | quote }}
{{- with first . }}
spec:
  containers:
    - name: swimlet
      image: {{ .Values.image | quote }}
      {{- with .Values.imagePullPolicy }}
      imagePullPolicy: {{ . }}
      {{- end }}
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - {{ kindIs "map" . | ternary . (dict "name" .) | toJson }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /*
Lays .patch over .object, in place, by those rules of a strategic merge patch that the patches here use:
maps by key, lists of named things by name, everything else as a whole. Sorted, so that an upgrade
without a change changes nothing.
*/ -}}
{{- define "swimlet.patch" -}}
{{- $object := .object }}
{{- range $key, $new := .patch }}
  {{- $old := get $object $key }}
  {{- if and (kindIs "map" $new) (kindIs "map" $old) }}
    {{- $_ := include "swimlet.patch" (dict "object" $old "patch" $new) }}
  {{- else if and (kindIs "slice" $new) (kindIs "map" (first $new)) (hasKey (first $new) "name") }}
    {{- $named := dict }}
    {{- range $old | default list }}{{ $_ := set $named .name . }}{{ end }}
    {{- range $new }}
      {{- if eq (get . "$patch") "delete" }}
        {{- $_ := unset $named .name }}
      {{- else }}
        {{- $item := get $named .name | default dict }}
        {{- $_ := include "swimlet.patch" (dict "object" $item "patch" .) }}
        {{- $_ := set $named .name $item }}
      {{- end }}
    {{- end }}
    {{- $merged := list }}
    {{- range $named }}{{ $merged = append $merged . }}{{ end }}
    {{- $_ := set $object $key $merged }}
  {{- else if kindIs "invalid" $new }}
    {{- $_ := unset $object $key }}
  {{- else }}
    {{- $_ := set $object $key $new }}
  {{- end }}
{{- end }}
{{- end }}
