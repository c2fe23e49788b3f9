{{- $service := .Values.service | default dict -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mycorrizal.name" . }}-peers
  {{- include "mycorrizal.metadata" (list . "node") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # A node becomes ready only after it has found its peers.
  selector: {{ include "mycorrizal.selector" (list . "node") }}
  ports:
    - { name: peer, port: 7946, protocol: TCP }
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: metrics, port: 7948 }
{{- with concat (include "mycorrizal.clientPorts" . | fromJsonArray) ($service.extraPorts | default list) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mycorrizal.name" $ }}
  {{- include "mycorrizal.metadata" (list $ "node" $service) | nindent 2 }}
spec:
  selector: {{ include "mycorrizal.selector" (list $ "node") }}
  ports: {{- toYaml . | nindent 4 }}
  {{- range $field, $value := omit $service "labels" "annotations" "extraPorts" }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- end }}
