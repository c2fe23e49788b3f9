{{- /* The pod template must not depend on `replicas`, or scaling in would also restart the pods that remain. */ -}}
{{- $limit := eq .Values.podManagementPolicy "OrderedReady" | ternary 3 64 -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "mycorrizal.name" . }}-founders
  {{- include "mycorrizal.metadata" (list . "node") | nindent 2 }}
data:
  # The number of pods that bootstrap the cluster.
  founders: {{ min $limit (int .Values.replicas | default 3) | quote }}
