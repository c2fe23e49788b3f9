{{/*
`helm upgrade --reuse-values` omits the defaults of values that the installed chart did not have. The templates
therefore accept the absence of every value that was added after the first release, as in `(.Values.ingress).enabled`.
*/}}

{{- define "mycorrizal.appName" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/* A StatefulSet's name has at most 52 characters. The hash keeps shortened names distinct. */}}
{{- define "mycorrizal.name" -}}
{{- $app := include "mycorrizal.appName" . }}
{{- $name := .Values.fullnameOverride | default (contains $app .Release.Name | ternary .Release.Name (print .Release.Name "-" $app)) }}
{{- gt (len $name) 52 | ternary (print (trunc 43 $name) "-" (sha256sum $name | trunc 8)) $name }}
{{- end }}

{{- define "mycorrizal.peers" -}}
{{ include "mycorrizal.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The directory on each machine in which the daemon stores its identity and its read positions. */}}
{{- define "mycorrizal.daemonDirectory" -}}
/var/lib/mycorrizal-daemons/{{ .Release.Namespace }}/{{ list .Release.Name .Values.nameOverride | compact | join "_" }}
{{- end }}

{{- define "mycorrizal.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict }}
{{- $account.name | default (dig "create" true $account | ternary (include "mycorrizal.name" .) "default") | quote }}
{{- end }}

{{/* Changes whenever an upgrade may restart the nodes. */}}
{{- define "mycorrizal.valuesChecksum" -}}
{{ list .Chart.Version .Chart.AppVersion (omit .Values "replicas" "daemons") | toJson | sha256sum }}
{{- end }}

{{/*
(NAME, VALUE): a scalar as text. Helm reads each number in a values file as a float, and would print 20240101 as
2.0240101e+07. The digits of a fraction (1.10) or of a very large number are already lost, so those are rejected.
*/}}
{{- define "mycorrizal.text" -}}
{{- $value := last . }}
{{- if kindIs "invalid" $value }}
{{- else if or (kindIs "map" $value) (kindIs "slice" $value) }}{{ fail (print (first .) " must be a string: put the value in quotes") }}
{{- else if not (kindIs "float64" $value) }}{{ $value }}
{{- else if and (eq $value (floor $value)) (lt -9e15 $value) (lt $value 9e15) }}{{ int64 $value }}
{{- else }}{{ fail (printf "%s was read as the number %v, which may differ from what you wrote: put the value in quotes" (first .) $value) }}
{{- end }}
{{- end }}

{{/* (MAP…): merges maps into one whose values are strings. Later maps take precedence, and null removes a key. */}}
{{- define "mycorrizal.strings" -}}
{{- $result := dict }}
{{- range $map := . }}
{{- range $key, $value := $map }}
{{- $_ := set $result $key (include "mycorrizal.text" (list $key $value)) }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ end }}
{{- end }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{/* A list of environment variables or tolerations, in which each `value` is a string. */}}
{{- define "mycorrizal.stringValues" -}}
{{- $result := list }}
{{- range $item := deepCopy . }}
{{- if hasKey $item "value" }}
{{- $_ := set $item "value" (include "mycorrizal.text" (list ($item.name | default $item.key) $item.value)) }}
{{- end }}
{{- $result = append $result $item }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{/* (ROOT, COMPONENT): the labels that select pods. Kubernetes does not let an upgrade change them. */}}
{{- define "mycorrizal.selector" -}}
{{- $root := first . }}
{{- dict "app.kubernetes.io/name" (include "mycorrizal.appName" $root) "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" (last .) | toJson }}
{{- end }}

{{/* (ROOT, COMPONENT, EXTRA…): an object's labels and annotations. Each EXTRA can have `labels` and `annotations`. */}}
{{- define "mycorrizal.metadata" -}}
{{- $labels := list (first .).Values.commonLabels }}
{{- $annotations := list (first .).Values.commonAnnotations }}
{{- range compact (slice . 2) }}
{{- $labels = append $labels .labels }}
{{- $annotations = append $annotations .annotations }}
{{- end -}}
labels: {{- include "mycorrizal.strings" (append $labels (include "mycorrizal.selector" (slice . 0 2) | fromJson)) | nindent 2 }}
{{- if compact $annotations }}
annotations: {{- include "mycorrizal.strings" $annotations | nindent 2 }}
{{- end }}
{{- end }}

{{/* (ROOT, SETTINGS): the fields that the pods of nodes and daemons share. SETTINGS is .Values or .Values.daemons. */}}
{{- define "mycorrizal.pod" -}}
{{- $settings := last . -}}
enableServiceLinks: false
{{- with (first .).Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- with $settings.nodeSelector }}
nodeSelector: {{- include "mycorrizal.strings" (list .) | nindent 2 }}
{{- end }}
{{- with $settings.tolerations }}
tolerations: {{- include "mycorrizal.stringValues" . | nindent 2 }}
{{- end }}
{{- range $field := list "priorityClassName" "runtimeClassName" "schedulerName" "hostAliases" "dnsConfig" }}
{{- with get $settings $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* (ROOT, SETTINGS): the fields that all containers share. */}}
{{- define "mycorrizal.container" -}}
{{- $image := (first .).Values.image }}
{{- $tag := include "mycorrizal.text" (list "image.tag" $image.tag) | default (first .).Chart.AppVersion }}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
image: {{ print $image.repository (empty $image.digest | ternary (print ":" $tag) (print "@" $image.digest)) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ mergeOverwrite $security ((last .).securityContext | default dict) | toJson }}
resources: {{ toJson (last .).resources }}
{{- end }}
