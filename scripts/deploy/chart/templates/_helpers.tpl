{{- define "mycorrizal.name" -}}
{{ contains .Chart.Name .Release.Name | ternary .Release.Name (print .Release.Name "-" .Chart.Name) }}
{{- end }}

{{- define "mycorrizal.peers" -}}
{{ include "mycorrizal.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Changes whenever an upgrade may restart the nodes. */}}
{{- define "mycorrizal.valuesChecksum" -}}
{{ list .Chart.Version .Chart.AppVersion (omit .Values "replicas" "daemons") | toJson | sha256sum }}
{{- end }}

{{- define "mycorrizal.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "mycorrizal.nodeLabels" -}}
{{ include "mycorrizal.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "mycorrizal.daemonLabels" -}}
{{ include "mycorrizal.labels" . }}
app.kubernetes.io/component: daemon
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "mycorrizal.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}
