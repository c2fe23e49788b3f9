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
