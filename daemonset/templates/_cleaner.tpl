{{- /* Applies the connection cleaner's own values to its pod, and the port for orders to the aggregator's too. */ -}}
{{- define "swimlet.cleaner" -}}
{{- $values := .root.Values.connectionCleaner | default dict }}
{{- $ports := $values.ports | default dict }}
{{- $env := dict }}
{{- if and $values.enabled $ports.orders (ne (int $ports.orders) 10277) }}
  {{- $_ := set $env "SWIMLET_CLEANER_PORT" (int $ports.orders) }}
{{- end }}
{{- if eq .role "connectionCleaner" }}
  {{- with $values.mode }}{{ $_ := set $env "SWIMLET_CLEANER_MODE" . }}{{ end }}
  {{- if kindIs "slice" $values.sparedPorts }}{{ $_ := set $env "SWIMLET_SPARED_PORTS" (join "," $values.sparedPorts) }}{{ end }}
  {{- if and $ports.admin (ne (int $ports.admin) 10277) }}
    {{- $_ := set $env "SWIMLET_ADMIN_PORT" (int $ports.admin) }}
    {{- $_ := set (first .container.ports) "containerPort" (int $ports.admin) }}
  {{- end }}
  {{- range .pod.volumes }}
    {{- if and (eq .name "netns") $values.netnsDir }}{{ $_ := set .hostPath "path" $values.netnsDir }}{{ end }}
  {{- end }}
{{- end }}
{{- range $name, $value := $env }}
  {{- include "swimlet.patch" (dict "object" $.container "patch" (dict "env" (list (dict "name" $name "value" (toString $value))))) }}
{{- end }}
{{- end }}
