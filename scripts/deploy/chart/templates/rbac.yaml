{{- $name := include "mycorrizal.name" . -}}
{{- if dig "create" true (.Values.serviceAccount | default dict) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "mycorrizal.serviceAccount" . }}
  {{- include "mycorrizal.metadata" (list . "node" (dict "annotations" .Values.serviceAccountAnnotations) .Values.serviceAccount) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- if .Values.zones.enabled }}
{{- $role := print $name "." .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  {{- include "mycorrizal.metadata" (list . "node") | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  {{- include "mycorrizal.metadata" (list . "node") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "mycorrizal.serviceAccount" . }}, namespace: {{ quote .Release.Namespace }} }
{{- end }}
