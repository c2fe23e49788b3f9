{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" (include "mycorrizal.name" .)) }}
{{- fail "the release name is not valid for a StatefulSet: use up to 41 letters, digits and dashes, starting with a letter" }}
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
{{- end }}
