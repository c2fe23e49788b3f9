{{- if dig "enabled" true (.Values.podDisruptionBudget | default dict) -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "mycorrizal.name" . }}
  {{- include "mycorrizal.metadata" (list . "node") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "mycorrizal.selector" (list . "node") }}
{{- end }}
