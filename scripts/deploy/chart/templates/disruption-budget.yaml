apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "mycorrizal.name" . }}
  labels: {{- include "mycorrizal.nodeLabels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "mycorrizal.nodeLabels" . | nindent 6 }}
