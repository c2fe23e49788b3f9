{{- $name := include "mycorrizal.name" . -}}
{{- $shutdown := .Values.shutdown -}}
{{- $period := .Values.probes.periodSeconds -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "mycorrizal.nodeLabels" . | nindent 4 }}
  annotations:
    checksum/values: {{ include "mycorrizal.valuesChecksum" . }}
    mycorrizal/storage: {{ toJson .Values.storage | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  podManagementPolicy: {{ .Values.podManagementPolicy }}
  selector:
    matchLabels: {{- include "mycorrizal.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "mycorrizal.nodeLabels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum }}
        kubectl.kubernetes.io/default-container: node
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add $shutdown.delaySeconds $shutdown.drainSeconds $shutdown.handoverSeconds }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "mycorrizal.nodeLabels" . | nindent 20 }}
      {{- end }}
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: {{ .Values.zones.topologyKey }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "mycorrizal.nodeLabels" . | nindent 14 }}
      {{- end }}
      initContainers:
        {{- if .Values.tls.enabled }}
        - name: certificate
          {{- include "mycorrizal.container" . | nindent 10 }}
          command: [mycorrizal, renew, --name, $(POD_NAME), --ca, /run/ca, --dir, /run/mycorrizal/tls]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: ca, mountPath: /run/ca, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
        {{- end }}
        {{- if .Values.zones.enabled }}
        - name: zone
          {{- include "mycorrizal.container" . | nindent 10 }}
          command: [mycorrizal, lua, /etc/mycorrizal/read_zone.lua, $(NODE_NAME), {{ .Values.zones.topologyKey }}]
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: api, mountPath: /run/api, readOnly: true }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
        {{- end }}
        - name: bootstrap
          {{- include "mycorrizal.container" . | nindent 10 }}
          command: [bash, /etc/mycorrizal/choose_bootstrap.sh, {{ include "mycorrizal.peers" . }}]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/mycorrizal, readOnly: true }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
      containers:
        - name: node
          {{- include "mycorrizal.container" . | nindent 10 }}
          command: [mycorrizal, run, --config, /etc/mycorrizal/node.lua, --data, /var/lib/mycorrizal/data]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: PULSE_CONNECT, value: /var/lib/mycorrizal/data/pulse.sock }
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: peer, containerPort: 7946, protocol: TCP }
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: metrics, containerPort: 7948 }
            {{- range $module, $listener := .Values.listeners }}
            {{- if $listener.enabled }}
            - { name: {{ $module }}, containerPort: {{ $listener.port }} }
            {{- end }}
            {{- end }}
          startupProbe:
            httpGet: { path: /health, port: 7948 }
            periodSeconds: {{ $period }}
            timeoutSeconds: 5
            failureThreshold: {{ div .Values.probes.startupSeconds $period }}
          livenessProbe:
            httpGet: { path: /health, port: 7948 }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            {{- if eq .Values.podManagementPolicy "OrderedReady" }}
            exec:
              command:
                - bash
                - /etc/mycorrizal/ordered_ready.sh
                - {{ include "mycorrizal.peers" . }}
            {{- else }}
            httpGet: { path: /ready, port: 7948 }
            {{- end }}
            periodSeconds: {{ $period }}
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec:
                command: [bash, /etc/mycorrizal/pre_stop.sh, "{{ $shutdown.delaySeconds }}", "{{ $shutdown.drainSeconds }}"]
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/mycorrizal }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.tls.listenerSecret }}
            - { name: listener, mountPath: /run/listener, readOnly: true }
            {{- end }}
            {{- with .Values.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          projected:
            sources:
              - configMap: { name: {{ $name }} }
              - configMap: { name: {{ $name }}-founders }
        - { name: run, emptyDir: { medium: Memory } }
        - { name: tmp, emptyDir: {} }
        {{- if .Values.tls.enabled }}
        - { name: ca, secret: { secretName: {{ quote .Values.tls.caSecret }} } }
        {{- end }}
        {{- with .Values.tls.listenerSecret }}
        - { name: listener, secret: { secretName: {{ quote . }} } }
        {{- end }}
        {{- if .Values.zones.enabled }}
        - name: api
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt }
        {{- end }}
        {{- with .Values.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size }} } }
