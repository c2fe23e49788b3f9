{{/* (ROOT, MODULE): the path of a listener's certificate without its extension, or nothing if it does not use TLS. */}}
{{- define "mycorrizal.certificate" -}}
{{- $tls := (first .).Values.tls }}
{{- $listener := get (first .).Values.listeners (last .) }}
{{- if and $tls.listenerSecret (dig "tls" true $listener) }}/run/listener/tls
{{- else if and $tls.enabled $listener.tls }}/run/mycorrizal/tls/listener
{{- end }}
{{- end }}

{{- define "mycorrizal.controlScheme" -}}
http{{ if include "mycorrizal.certificate" (list . "control") }}s{{ end }}
{{- end }}

{{/* The hosts of the certificate that a pod issues for its listeners, or nothing if no listener uses it. */}}
{{- define "mycorrizal.listenerHosts" -}}
{{- $hosts := list }}
{{- range $module, $listener := .Values.listeners }}
{{- if and $listener.enabled (include "mycorrizal.certificate" (list $ $module) | hasSuffix "/listener") }}
{{- $hosts = list "localhost" "127.0.0.1" }}
{{- end }}
{{- end }}
{{- if $hosts }}
{{- $name := include "mycorrizal.name" . }}
{{- $namespace := print "." .Release.Namespace }}
{{- range $host := list $name (print $name "-peers") (print "$(POD_NAME)." $name "-peers") }}
{{- range list "" $namespace (print $namespace ".svc") (print $namespace ".svc." $.Values.clusterDomain) }}
{{- $hosts = append $hosts (print $host .) }}
{{- end }}
{{- end }}
{{- concat $hosts (.Values.tls.extraHosts | default list) | join "," }}
{{- end }}
{{- end }}

{{/* The port in a listen address, or nothing. */}}
{{- define "mycorrizal.portOf" -}}
{{ regexFind ":[1-9][0-9]*$" (toString .) | trimPrefix ":" }}
{{- end }}

{{/* The ports for clients, as a JSON list of Service ports. */}}
{{- define "mycorrizal.clientPorts" -}}
{{- $ports := list }}
{{- range $module, $listener := .Values.listeners }}
{{- if $listener.enabled }}
{{- $port := merge (dict "name" $module "targetPort" $module) (pick $listener "port" "nodePort") }}
{{- if eq $module "control" }}{{ $_ := set $port "appProtocol" (include "mycorrizal.controlScheme" $) }}{{ end }}
{{- $ports = append $ports $port }}
{{- range $option, $name := dict "cluster_listen" "redis-cluster" "websocket_listen" "nats-websocket" }}
{{- with include "mycorrizal.portOf" (get ($listener.options | default dict) $option) }}
{{- $ports = append $ports (dict "name" $name "port" (atoi .) "targetPort" $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $ports }}
{{- end }}

{{/* The URL of the web page at the Ingress's first host, or nothing. The product's own paths are not a prefix. */}}
{{- define "mycorrizal.ingressUrl" -}}
{{- if and (.Values.ingress).enabled .Values.ingress.hosts }}
{{- $rule := first .Values.ingress.hosts }}
{{- $path := ($rule.paths | default (list dict) | first).path | default "" | regexFind "^[\\w/.~-]*" | trimSuffix "/" }}
{{- if regexMatch "^/(api|page)(/|$)" $path }}{{ $path = "" }}{{ end }}
{{- if regexMatch "^[^*]+$" ($rule.host | default "") -}}
http{{ if .Values.ingress.tls }}s{{ end }}://{{ $rule.host }}{{ $path }}
{{- end }}
{{- end }}
{{- end }}
