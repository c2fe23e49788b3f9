apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "mycorrizal.name" . }}
  labels: {{- include "mycorrizal.nodeLabels" . | nindent 4 }}
data:
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
  node.lua: |
    local name, ip = env "POD_NAME", env "POD_IP"
    local host, any = ip, "0.0.0.0"
    if ip:find ":" then host, any = "[" .. ip .. "]", "[::]" end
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
      modules = {
        "/etc/mycorrizal/undo_drain.lua",
        { "metrics", listen = any .. ":7948" },
        {{- range $module, $listener := .Values.listeners }}
        {{- if $listener.enabled }}
        {
          {{ quote $module }}, listen = any .. ":{{ $listener.port }}",
          {{- if $.Values.tls.listenerSecret }}
          certificate = "/run/listener/tls.crt", key = "/run/listener/tls.key",
          {{- end }}
          {{- range $option, $value := $listener.options }}
          [{{ quote $option }}] = {{ toRawJson $value }},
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
