{{- if (.Values.networkPolicy).enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $nodes := printf "{ podSelector: { matchLabels: %s } }" (include "mycorrizal.selector" (list . "node")) }}
{{- $daemons := printf "{ podSelector: { matchLabels: %s } }" (include "mycorrizal.selector" (list . "daemon")) }}
{{- $clientPorts := list }}
{{- range include "mycorrizal.clientPorts" . | fromJsonArray }}
{{- $clientPorts = append $clientPorts (pick . "port") }}
{{- end }}
{{- range (.Values.service).extraPorts }}
{{- $clientPorts = append $clientPorts (dict "port" (.targetPort | default .port) "protocol" (.protocol | default "TCP")) }}
{{- end }}
{{- range $component := .Values.daemons.enabled | ternary (list "node" "daemon") (list "node") }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "mycorrizal.name" $ }}{{ if eq $component "daemon" }}-daemon{{ end }}
  {{- include "mycorrizal.metadata" (list $ $component) | nindent 2 }}
spec:
  podSelector: { matchLabels: {{ include "mycorrizal.selector" (list $ $component) }} }
  policyTypes: [Ingress, Egress]
  ingress:
    {{- if eq $component "node" }}
    - from: [{{ $nodes }}]
    {{- if $.Values.daemons.enabled }}
    - { from: [{{ $daemons }}], ports: [{ port: {{ $.Values.listeners.control.port }} }] }
    {{- end }}
    {{- with $clientPorts }}
    - { from: {{ $policy.clients | default list | toJson }}, ports: {{ toJson . }} }
    {{- end }}
    - from: {{ $policy.monitoring | default list | toJson }}
      ports:
        - port: 7948
        {{- with include "mycorrizal.portOf" (($.Values.listeners.nats).options).monitor_listen }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
    {{- range $policy.extraIngress }}
    - {{ toJson . }}
    {{- end }}
  egress:
    - to: [{{ $nodes }}]
    - ports: [{ port: 53, protocol: UDP }, { port: 53, protocol: TCP }]
    {{- if and (eq $component "node") $.Values.zones.enabled }}
    - ports: [{ port: 443 }, { port: 6443 }] # The API server, which no selector can match.
    {{- end }}
    {{- range dig "egress" (list dict) $policy }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}
