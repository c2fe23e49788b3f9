{{- if .Values.daemons.enabled }}
{{- $service := include "mycorrizal.name" . }}
{{- $name := print $service "-daemon" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "mycorrizal.daemonLabels" . | nindent 4 }}
data:
  daemon.lua: |
    local config = {
      name = env("NODE_NAME"):sub(1, 63),
      connections = { pods = { "kubelet", path = "/var/log/pods" } },
    }
    {{- .Values.daemons.config | nindent 4 }}
    return config
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  labels: {{- include "mycorrizal.daemonLabels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "mycorrizal.daemonLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "mycorrizal.daemonLabels" . | nindent 8 }}
      annotations:
        checksum/config: {{ print .Chart.Version .Values.daemons.config | sha256sum }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Only root can read the kubelet's log files.
      securityContext: { runAsUser: 0, runAsGroup: 0, seccompProfile: { type: RuntimeDefault } }
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.daemons.nodeSelector }}
      tolerations: {{ toJson .Values.daemons.tolerations }}
      containers:
        - name: daemon
          {{- include "mycorrizal.container" . | nindent 10 }}
          command: [mycorrizal, daemon, --config, /etc/mycorrizal/daemon.lua, --data, /var/lib/mycorrizal/data]
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: PULSE_CONNECT, value: /var/lib/mycorrizal/data/pulse.sock }
            - { name: MYCORRIZAL_TOKEN_FILE, value: /run/secrets/daemon/token }
            - name: MYCORRIZAL_CONTROL
              value: http{{ if .Values.tls.listenerSecret }}s{{ end }}://{{ $service }}.{{ .Release.Namespace }}.svc:{{ .Values.listeners.control.port }}
            {{- if .Values.tls.listenerSecret }}
            - { name: MYCORRIZAL_CONTROL_CA, value: /run/secrets/daemon/ca.crt }
            {{- end }}
            {{- with .Values.daemons.env }}{{ toYaml . | nindent 12 }}{{ end }}
          readinessProbe:
            exec: { command: [pulse, -e, "assert(node:ready(3))"] }
            timeoutSeconds: 5
          resources: {{ toJson .Values.daemons.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/mycorrizal }
            - { name: logs, mountPath: /var/log/pods, readOnly: true }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/daemon, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: data # The read positions must outlive the pod.
          hostPath: { path: /var/lib/mycorrizal-daemons/{{ .Release.Namespace }}/{{ .Release.Name }}, type: DirectoryOrCreate }
        - { name: logs, hostPath: { path: /var/log/pods } }
        - { name: config, configMap: { name: {{ $name }} } }
        - { name: tmp, emptyDir: {} }
        - name: secrets
          projected:
            sources:
              - secret: { name: {{ quote .Values.daemons.tokenSecret }}, items: [{ key: token, path: token }] }
              {{- with .Values.tls.listenerSecret }}
              - secret: { name: {{ quote . }}, items: [{ key: ca.crt, path: ca.crt }] }
              {{- end }}
{{- end }}
