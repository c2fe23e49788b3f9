{{- $daemons := .Values.daemons }}
{{- if $daemons.enabled }}
{{- $service := include "mycorrizal.name" . }}
{{- $name := print $service "-daemon" }}
{{- $scheme := include "mycorrizal.controlScheme" . }}
{{- $pod := dict "checksum/config" (print .Chart.Version $daemons.config | sha256sum) }}
{{- /* Only root can read the kubelet's log files. */}}
{{- $security := dict "runAsUser" 0 "runAsGroup" 0 "seccompProfile" (dict "type" "RuntimeDefault") -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "mycorrizal.metadata" (list . "daemon") | nindent 2 }}
data:
  daemon.lua: |
    local config = {
      name = env("NODE_NAME"):sub(1, 63),
      connections = { pods = { "kubelet", path = "/var/log/pods" } },
    }
    {{- $daemons.config | nindent 4 }}
    return config
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  {{- include "mycorrizal.metadata" (list . "daemon") | nindent 2 }}
spec:
  selector:
    matchLabels: {{ include "mycorrizal.selector" (list . "daemon") }}
  {{- with $daemons.updateStrategy }}
  updateStrategy: {{ toJson . }}
  {{- end }}
  template:
    metadata:
      {{- include "mycorrizal.metadata" (list . "daemon" (dict "annotations" $pod) (dict "labels" $daemons.podLabels "annotations" $daemons.podAnnotations)) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      securityContext: {{ mergeOverwrite $security ($daemons.podSecurityContext | default dict) | toJson }}
      {{- include "mycorrizal.pod" (list . $daemons) | nindent 6 }}
      {{- range $field, $value := dict "affinity" $daemons.affinity "serviceAccountName" $daemons.serviceAccountName "initContainers" $daemons.extraInitContainers }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      containers:
        - name: daemon
          {{- include "mycorrizal.container" (list . $daemons) | nindent 10 }}
          command: [mycorrizal, daemon, --config, /etc/mycorrizal/daemon.lua, --data, /var/lib/mycorrizal/data]
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: PULSE_CONNECT, value: /var/lib/mycorrizal/data/pulse.sock }
            - { name: MYCORRIZAL_TOKEN_FILE, value: /run/secrets/daemon/token }
            - name: MYCORRIZAL_CONTROL
              value: {{ $scheme }}://{{ $service }}.{{ .Release.Namespace }}.svc:{{ .Values.listeners.control.port }}
            {{- if eq $scheme "https" }}
            - { name: MYCORRIZAL_CONTROL_CA, value: /run/secrets/daemon/ca.crt }
            {{- end }}
            {{- with $daemons.env }}{{ include "mycorrizal.stringValues" . | nindent 12 }}{{ end }}
          {{- with $daemons.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          readinessProbe:
            exec: { command: [pulse, -e, "assert(node:ready(3))"] }
            timeoutSeconds: 5
          volumeMounts:
            - { name: data, mountPath: /var/lib/mycorrizal }
            - { name: logs, mountPath: /var/log/pods, readOnly: true }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/daemon, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- with $daemons.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with $daemons.extraContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        - name: data # The read positions must outlive the pod.
          hostPath: { path: {{ include "mycorrizal.daemonDirectory" . }}, type: DirectoryOrCreate }
        - { name: logs, hostPath: { path: /var/log/pods } }
        - { name: config, configMap: { name: {{ $name }} } }
        - { name: tmp, emptyDir: {} }
        - name: secrets
          projected:
            sources:
              - secret: { name: {{ quote $daemons.tokenSecret }}, items: [{ key: token, path: token }] }
              {{- if eq $scheme "https" }}
              {{- with $daemons.caSecret | default .Values.tls.listenerSecret }}
              - secret: { name: {{ quote . }}, items: [{ key: ca.crt, path: ca.crt }] }
              {{- else }}
              - secret: { name: {{ quote .Values.tls.caSecret }}, items: [{ key: ca.pem, path: ca.crt }] }
              {{- end }}
              {{- end }}
        {{- with $daemons.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
