apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "mycorrizal.name" . }}
  {{- include "mycorrizal.metadata" (list . "node") | nindent 2 }}
data:
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
  node.lua: |
    local name, ip = env "POD_NAME", env "POD_IP"
    local host, any = ip, "0.0.0.0"
    if ip:find ":" then host, any = "[" .. ip .. "]", "[::]" end
    local dns_name = name .. ".{{ include "mycorrizal.peers" . }}"
    local config = {
      name = name,
      cluster = {{ quote .Release.Name }},
      listen = host .. ":7946",
      join = "dns:{{ include "mycorrizal.peers" . }}",
      expect = tonumber(secret "/run/mycorrizal/expect"),
      {{- if .Values.tls.enabled }}
      tls = "/run/mycorrizal/tls",
      {{- else }}
      insecure_network = true,
      {{- end }}
      workflows = { published = "connections" },
      modules = {
        "/etc/mycorrizal/undo_drain.lua",
        { "metrics", listen = any .. ":7948" },
        {{- range $module, $listener := .Values.listeners }}
        {{- if $listener.enabled }}
        {{- $certificate := include "mycorrizal.certificate" (list $ $module) }}
        {{- $options := $listener.options | default dict }}
        {
          {{ quote $module }}, listen = any .. ":{{ $listener.port }}",
          {{- with $certificate }}
          certificate = "{{ . }}.{{ hasSuffix "/tls" . | ternary "crt" "pem" }}", key = "{{ . }}.key",
          {{- /* Clients that verify the certificate must be sent to a name that it covers. */}}
          {{- with get (dict "redis" "sentinel_address" "nats" "advertise") $module }}
          {{ . }} = dns_name .. ":{{ $listener.port }}",
          {{- end }}
          {{- end }}
          {{- with include "mycorrizal.portOf" $options.cluster_listen }}
          advertise = {{ empty $certificate | ternary "host" "dns_name" }} .. ":{{ . }}",
          {{- end }}
          {{- with and (eq $module "control") (include "mycorrizal.ingressUrl" $) }}
          public_url = {{ quote . }},
          {{- end }}
          {{- range $option, $value := $options }}
          [{{ quote $option }}] = {{ kindIs "float64" $value | ternary (include "mycorrizal.text" (list $option $value)) (toRawJson $value) }},
          {{- end }}
        },
        {{- end }}
        {{- end }}
      },
    }
    {{- if .Values.zones.enabled }}
    local zone = secret "/run/mycorrizal/zone"
    config.labels = { zone = zone ~= "" and zone or nil }
    config.policies = { placement = "zone-aware" }
    {{- end }}
    {{- .Values.config | nindent 4 }}
    return config
