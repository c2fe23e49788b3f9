apiVersion: v1
kind: Service
metadata:
  name: {{ include "mycorrizal.name" . }}-peers
  labels: {{- include "mycorrizal.nodeLabels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # A node becomes ready only after it has found its peers.
  selector: {{- include "mycorrizal.nodeLabels" . | nindent 4 }}
  ports:
    - { name: peer, port: 7946, protocol: TCP }
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: metrics, port: 7948 }
{{- $ports := list }}
{{- range $module, $listener := .Values.listeners }}
{{- if $listener.enabled }}
{{- $ports = append $ports (dict "name" $module "port" $listener.port "targetPort" $module) }}
{{- end }}
{{- end }}
{{- if $ports }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mycorrizal.name" . }}
  labels: {{- include "mycorrizal.nodeLabels" . | nindent 4 }}
spec:
  selector: {{- include "mycorrizal.nodeLabels" . | nindent 4 }}
  ports: {{- toYaml $ports | nindent 4 }}
{{- end }}
