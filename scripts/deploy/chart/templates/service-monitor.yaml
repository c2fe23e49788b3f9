{{- if (.Values.serviceMonitor).enabled }}
{{- $monitor := .Values.serviceMonitor -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "mycorrizal.name" . }}
  {{- with $monitor.namespace }}
  namespace: {{ quote . }}
  {{- end }}
  {{- include "mycorrizal.metadata" (list . "node" $monitor) | nindent 2 }}
spec:
  namespaceSelector: { matchNames: [{{ quote .Release.Namespace }}] }
  selector: { matchLabels: {{ include "mycorrizal.selector" (list . "node") }} }
  endpoints:
    - port: metrics # Only the headless Service has this port, which uses neither TLS nor authentication.
      path: /metrics
      {{- range $field, $value := pick $monitor "interval" "scrapeTimeout" "relabelings" "metricRelabelings" }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
{{- end }}
