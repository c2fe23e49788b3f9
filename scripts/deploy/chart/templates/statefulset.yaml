{{- $name := include "mycorrizal.name" . -}}
{{- $shutdown := .Values.shutdown -}}
{{- $period := int64 .Values.probes.periodSeconds -}}
{{- $installed := dict "checksum/values" (include "mycorrizal.valuesChecksum" .) "mycorrizal/storage" (toJson .Values.storage) -}}
{{- $pod := dict "checksum/config" (include (print .Template.BasePath "/configmap.yaml") . | sha256sum) "kubectl.kubernetes.io/default-container" "node" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "mycorrizal.metadata" (list . "node" (dict "annotations" $installed)) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  podManagementPolicy: {{ .Values.podManagementPolicy }}
  selector:
    matchLabels: {{ include "mycorrizal.selector" (list . "node") }}
  template:
    metadata:
      {{- include "mycorrizal.metadata" (list . "node" (dict "annotations" $pod) (dict "labels" .Values.podLabels "annotations" .Values.podAnnotations)) | nindent 6 }}
    spec:
      serviceAccountName: {{ include "mycorrizal.serviceAccount" . }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ add $shutdown.delaySeconds $shutdown.drainSeconds $shutdown.handoverSeconds }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      {{- include "mycorrizal.pod" (list . .Values) | nindent 6 }}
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
                  matchLabels: {{ include "mycorrizal.selector" (list . "node") }}
      {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
      {{- else if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: {{ .Values.zones.topologyKey }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "mycorrizal.selector" (list . "node") }}
      {{- end }}
      initContainers:
        {{- if .Values.tls.enabled }}
        - name: certificate
          {{- include "mycorrizal.container" (list . .Values) | nindent 10 }}
          command: [mycorrizal, renew, --name, $(POD_NAME), --ca, /run/ca, --dir, /run/mycorrizal/tls
            {{- with include "mycorrizal.listenerHosts" . }}, --hosts, {{ quote . }}{{ end }}]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          volumeMounts:
            - { name: ca, mountPath: /run/ca, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
        {{- end }}
        {{- if .Values.zones.enabled }}
        - name: zone
          {{- include "mycorrizal.container" (list . .Values) | nindent 10 }}
          command: [mycorrizal, lua, /etc/mycorrizal/read_zone.lua, $(NODE_NAME), {{ .Values.zones.topologyKey }}]
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
          volumeMounts:
            - { name: api, mountPath: /run/api, readOnly: true }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
        {{- end }}
        - name: bootstrap
          {{- include "mycorrizal.container" (list . .Values) | nindent 10 }}
          command: [bash, /etc/mycorrizal/choose_bootstrap.sh, {{ include "mycorrizal.peers" . }}]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
          volumeMounts:
            - { name: data, mountPath: /var/lib/mycorrizal, readOnly: true }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
        {{- with .Values.extraInitContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      containers:
        - name: node
          {{- include "mycorrizal.container" (list . .Values) | nindent 10 }}
          command: [mycorrizal, run, --config, /etc/mycorrizal/node.lua, --data, /var/lib/mycorrizal/data]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: PULSE_CONNECT, value: /var/lib/mycorrizal/data/pulse.sock }
            {{- with .Values.env }}{{ include "mycorrizal.stringValues" . | nindent 12 }}{{ end }}
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          ports:
            - { name: peer, containerPort: 7946, protocol: TCP }
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: metrics, containerPort: 7948 }
            {{- range include "mycorrizal.clientPorts" . | fromJsonArray }}
            - { name: {{ .name }}, containerPort: {{ .port }} }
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
                command: [bash, /etc/mycorrizal/pre_stop.sh, "{{ int64 $shutdown.delaySeconds }}", "{{ int64 $shutdown.drainSeconds }}"]
          volumeMounts:
            - { name: data, mountPath: /var/lib/mycorrizal }
            - { name: config, mountPath: /etc/mycorrizal, readOnly: true }
            - { name: run, mountPath: /run/mycorrizal }
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.tls.listenerSecret }}
            - { name: listener, mountPath: /run/listener, readOnly: true }
            {{- end }}
            {{- with .Values.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with .Values.extraContainers }}{{ toYaml . | nindent 8 }}{{ end }}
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
        resources: { requests: { storage: {{ toJson .Values.storage.size }} } }
