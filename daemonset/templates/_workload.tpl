{{- /*
Applies the values of one .role, such as `agent` or `podNetwork`, to its workload (.object), in place. Any
value can be missing, because `helm upgrade --reuse-values` from an older chart ignores the defaults in values.yaml.
*/ -}}
{{- define "swimlet.workload" -}}
{{- $values := get .root.Values .role | default dict | deepCopy }}
{{- $pod := .object.spec.template.spec }}
{{- $container := first $pod.containers }}
{{- $context := dict "root" .root "role" .role "values" $values "pod" $pod "container" $container }}

{{- /* In addition to the manifests' own. */ -}}
{{- include "swimlet.add" (list .object.metadata (pick $values "annotations")) }}
{{- include "swimlet.add" (list .object.spec.template.metadata (dict "labels" $values.podLabels "annotations" $values.podAnnotations)) }}
{{- include "swimlet.add" (list $pod (dict "nodeSelector" $values.nodeSelector "affinity" $values.affinity "volumes" $values.extraVolumes)) }}
{{- include "swimlet.add" (list $container (dict "volumeMounts" $values.extraVolumeMounts)) }}

{{- /* In place of the manifests' own. */ -}}
{{- include "swimlet.patch" (dict "object" $pod.securityContext "patch" $values.podSecurityContext) }}
{{- include "swimlet.patch" (dict "object" $container.securityContext "patch" $values.securityContext) }}
{{- with $values.resources }}{{ $_ := set $container "resources" . }}{{ end }}
{{- with $values.dnsConfig }}{{ $_ := set $pod "dnsConfig" . }}{{ end }}
{{- with $values.topologySpreadConstraints }}{{ $_ := set $pod "topologySpreadConstraints" . }}{{ end }}
{{- with $values.maxUnavailable }}{{ $_ := set $.object.spec.updateStrategy.rollingUpdate "maxUnavailable" . }}{{ end }}
{{- if kindIs "string" $values.priorityClassName }}{{ $_ := set $pod "priorityClassName" $values.priorityClassName }}{{ end }}

{{- include "swimlet.tolerations" $context }}
{{- if has .role (list "agent" "aggregator") }}{{ include "swimlet.ports" $context }}{{ end }}
{{- if has .role (list "agent" "aggregator" "podNetwork") }}{{ include "swimlet.podNetworkPort" $context }}{{ end }}
{{- if has .role (list "aggregator" "connectionCleaner") }}{{ include "swimlet.cleaner" $context }}{{ end }}
{{- include "swimlet.extraEnv" $context }}
{{- if eq .role "aggregator" }}{{ include "swimlet.controlPlane" $context }}{{ end }}
{{- end }}

{{- /*
Adds the second map to the first, in place, and keeps all that the first says: lists are concatenated, and a different
string is an error. Node selector terms are alternatives, so each is combined with each, and a node must satisfy both.
*/ -}}
{{- define "swimlet.add" -}}
{{- $object := first . }}
{{- range $key, $new := last . }}
  {{- $old := get $object $key }}
  {{- if kindIs "string" $new }}
    {{- if and $old (ne $old $new) }}
      {{- fail (printf "the values set %s to %q, but swimlet needs it to be %q: remove it" $key $new $old) }}
    {{- end }}
    {{- $_ := set $object $key $new }}
  {{- else if not $new }}
  {{- else if not $old }}
    {{- $_ := set $object $key $new }}
  {{- else if kindIs "map" $old }}
    {{- include "swimlet.add" (list $old $new) }}
  {{- else if eq $key "nodeSelectorTerms" }}
    {{- $terms := list }}
    {{- range $ours := $old }}
      {{- range $new }}
        {{- $term := deepCopy $ours }}
        {{- include "swimlet.add" (list $term .) }}
        {{- $terms = append $terms $term }}
      {{- end }}
    {{- end }}
    {{- $_ := set $object $key $terms }}
  {{- else }}
    {{- $_ := set $object $key (concat $old $new) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /*
Heartbeat requests patch the toleration swimlet.dev/heartbeat, and their admission policy allows only one. An entry
that tolerates every NoExecute taint for ever makes PodTolerationRestriction remove it. Such an entry is replaced by the
manifest's keyless ones with the same effects, which can carry the requests instead.
*/ -}}
{{- define "swimlet.tolerations" -}}
{{- if kindIs "slice" .values.tolerations }}
  {{- $tolerations := list }}
  {{- range .values.tolerations }}
    {{- if eq (get . "key") "swimlet.dev/heartbeat" }}
      {{- fail (printf "%s.tolerations has the key swimlet.dev/heartbeat, which the chart manages: remove it" $.role) }}
    {{- end }}
    {{- $effect := .effect | default "" }}
    {{- $isUnlimited := and (not .key) (eq (toString .operator) "Exists") (kindIs "invalid" .tolerationSeconds) }}
    {{- if and (eq $.role "agent") $isUnlimited (has $effect (list "" "NoExecute")) }}
      {{- range $.pod.tolerations }}
        {{- if and (not .key) (has $effect (list "" .effect)) }}{{ $tolerations = append $tolerations . }}{{ end }}
      {{- end }}
    {{- else }}
      {{- $tolerations = append $tolerations . }}
    {{- end }}
  {{- end }}
  {{- range .pod.tolerations }}
    {{- if eq (get . "key") "swimlet.dev/heartbeat" }}{{ $tolerations = append $tolerations . }}{{ end }}
  {{- end }}
  {{- $_ := set .pod "tolerations" $tolerations }}
{{- end }}
{{- end }}

{{- /* Prints the port for (root, role, name): the value, or else the manifest's. */ -}}
{{- define "swimlet.port" -}}
{{- $root := first . }}{{ $role := index . 1 }}{{ $name := last . }}
{{- $values := get $root.Values $role | default dict }}
{{- $manifest := $root.Files.Get (printf "base/%s.yaml" $role) | fromYaml }}
{{- range (first $manifest.spec.template.spec.containers).ports }}
  {{- if eq .name $name }}{{ get ($values.ports | default dict) $name | default .containerPort | int }}{{ end }}
{{- end }}
{{- end }}

{{- /* Probes, PodMonitors and the command line find a port by its name. */ -}}
{{- define "swimlet.ports" -}}
{{- range .container.ports }}
  {{- $port := include "swimlet.port" (list $.root $.role .name) }}
  {{- if eq (include "swimlet.port" (list $.root "agent" .name)) (include "swimlet.port" (list $.root "aggregator" .name)) }}
    {{- fail (printf "agent.ports.%s and aggregator.ports.%s are both %s, but the pods share hosts: change one" .name .name $port) }}
  {{- end }}
  {{- if ne (int $port) (int .containerPort) }}
    {{- $_ := set . "containerPort" (int $port) }}
    {{- $variable := dict "name" (printf "SWIMLET_%s_PORT" (upper .name)) "value" $port }}
    {{- $_ := set $.container "env" (append $.container.env $variable) }}
  {{- end }}
{{- end }}
{{- range .container.env }}
  {{- if eq .name "SWIMLET_SEEDS" }}
    {{- $_ := set . "value" (regexReplaceAll "[0-9]+$" .value (include "swimlet.port" (list $.root "aggregator" "mesh"))) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* Agents, aggregators and probes must agree on this port. */ -}}
{{- define "swimlet.podNetworkPort" -}}
{{- $values := .root.Values.podNetwork | default dict }}
{{- $port := $values.port | default 10275 | int | toString }}
{{- if and $values.enabled (ne $port "10275") }}
  {{- range .container.env }}
    {{- if and (eq .name "SWIMLET_SEEDS") (eq $.role "podNetwork") }}
      {{- $_ := set . "value" (regexReplaceAll "[0-9]+$" .value $port) }}
    {{- end }}
  {{- end }}
  {{- $_ := set .container "env" (append .container.env (dict "name" "SWIMLET_POD_NETWORK_PORT" "value" $port)) }}
{{- end }}
{{- end }}

{{- /* Extra variables come last and in order, so that $(NAME) can refer to the others. */ -}}
{{- define "swimlet.extraEnv" -}}
{{- $managed := dict
  "SWIMLET_CLUSTER_ID" "clusterId" "SWIMLET_MODE" "mode" "SWIMLET_PROFILE" "profile"
  "SWIMLET_HEARTBEAT_REQUESTS" "heartbeatRequests" "SWIMLET_NODE_MARK_DELAY" "nodeMarkDelay"
  "SWIMLET_NODE_REQUESTS" "nodeRequests" "SWIMLET_MARK_ENDPOINTS" "markEndpoints" "SWIMLET_RESTORE_PODS" "restorePods"
  "SWIMLET_MARK_HUNG_HOSTS" "markHungHosts"
  "SWIMLET_WAIT_FOR_NODE_SELECTORS" "waitForNodeSelectors" "SWIMLET_LIVENESS_SOURCE" "livenessSource"
  "SWIMLET_CLEANER_MODE" "connectionCleaner.mode" "SWIMLET_CLEANER_PORT" "connectionCleaner.ports.orders"
  "SWIMLET_MESH_PORT" (printf "%s.ports.mesh" .role) "SWIMLET_ADMIN_PORT" (printf "%s.ports.admin" .role)
}}
{{- range $extra := .values.extraEnv }}
  {{- with get $managed $extra.name }}
    {{- fail (printf "%s.extraEnv sets %s: use the value %s instead" $.role $extra.name .) }}
  {{- end }}
  {{- $others := list }}
  {{- range $.container.env }}{{ if ne .name $extra.name }}{{ $others = append $others . }}{{ end }}{{ end }}
  {{- $_ := set $.container "env" (append $others $extra) }}
{{- end }}
{{- end }}
