{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" (include "mycorrizal.name" .)) }}
{{- fail (printf "%s is not a valid name for a StatefulSet: set fullnameOverride to lowercase letters, digits and dashes, starting with a letter" (include "mycorrizal.name" .)) }}
{{- end }}
{{- if has (include "mycorrizal.name" .) (list "y" "yes" "n" "no" "on" "off" "true" "false" "null") }}
{{- fail (printf "YAML does not read the name %s as text: set fullnameOverride to another name" (include "mycorrizal.name" .)) }}
{{- end }}
{{- if regexMatch "[:@][^/]*$" .Values.image.repository }}
{{- fail (printf "image.repository is %s, which includes a tag or digest: move that to image.tag or image.digest" .Values.image.repository) }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.caSecret) }}
{{- fail "tls.caSecret is not set: name a Secret with the files from `mycorrizal init`, or set tls.enabled=false" }}
{{- end }}
{{- if and .Values.daemons.enabled (not .Values.daemons.tokenSecret) }}
{{- fail "daemons.tokenSecret is not set: name a Secret whose key `token` is the output of `pulse daemon invite`" }}
{{- end }}
{{- if and .Values.daemons.enabled (not .Values.listeners.control.enabled) }}
{{- fail "daemons need the control plane: set listeners.control.enabled=true" }}
{{- end }}
{{- if and (.Values.ingress).enabled (not (and .Values.listeners.control.enabled .Values.ingress.hosts)) }}
{{- fail "the Ingress needs a host and the control plane: set ingress.hosts[0].host, and listeners.control.enabled=true" }}
{{- end }}
{{- $ports := dict "7946" "peer" "7948" "metrics" }}
{{- range include "mycorrizal.clientPorts" . | fromJsonArray }}
{{- $port := int64 .port | toString }}
{{- if hasKey $ports $port }}
{{- fail (printf "port %s is used by both %s and %s: change it in `listeners`" $port (get $ports $port) .name) }}
{{- end }}
{{- $_ := set $ports $port .name }}
{{- end }}
{{- /* A release can contain several copies of this chart. They record their claims in .Release, which they share. */}}
{{- $claims := dict (print "the name " (include "mycorrizal.name" .)) "fullnameOverride" }}
{{- $_ := set $claims (print "the label app.kubernetes.io/name=" (include "mycorrizal.appName" .)) "nameOverride" }}
{{- if .Values.daemons.enabled }}
{{- $_ := set $claims (print "the daemons' directory " (include "mycorrizal.daemonDirectory" .)) "nameOverride" }}
{{- end }}
{{- range $claim, $setting := $claims }}
{{- if hasKey $.Release $claim }}
{{- fail (printf "two copies of the chart share %s: give one of them its own %s" $claim $setting) }}
{{- end }}
{{- $_ := set $.Release $claim true }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "mycorrizal.name" .) }}
{{- $installed := .metadata.annotations | default dict }}
{{- $storage := get $installed "mycorrizal/storage" }}
{{- if and $storage (ne $storage (toJson $.Values.storage)) }}
{{- fail (printf "a StatefulSet cannot change its storage, which is %s: resize the claims, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again" $storage .metadata.name) }}
{{- end }}
{{- $pods := max .spec.replicas .status.replicas }}
{{- $scalesIn := and $.Values.replicas (lt (int64 $.Values.replicas) $pods) }}
{{- $restarts := ne (get $installed "checksum/values") (include "mycorrizal.valuesChecksum" $) }}
{{- if and $scalesIn $restarts (eq .spec.podManagementPolicy "Parallel") }}
{{- fail (printf "this upgrade would remove pods while it restarts the others, which can lose the quorum: upgrade with replicas=%d first, and lower replicas when the rollout has finished" $pods) }}
{{- end }}
{{- else }}
{{- if .Release.IsUpgrade }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $labels := .spec.selector.matchLabels | default dict }}
{{- $isOurs := has (get $labels "app.kubernetes.io/name") (list $.Chart.Name $.Values.nameOverride | compact) }}
{{- if and $isOurs (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- fail (printf "a new name would replace the cluster %s with an empty one: set fullnameOverride=%s" .metadata.name .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
