{{- if (.Values.ingress).enabled }}
{{- $ingress := .Values.ingress }}
{{- $nginx := dict "nginx.ingress.kubernetes.io/backend-protocol" (include "mycorrizal.controlScheme" . | upper) "nginx.ingress.kubernetes.io/proxy-body-size" "8m" -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "mycorrizal.name" . }}
  {{- include "mycorrizal.metadata" (list . "node" (dict "annotations" $nginx) $ingress) | nindent 2 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tls }}
  tls: {{ toJson . }}
  {{- end }}
  rules:
    {{- range $ingress.hosts }}
    - host: {{ .host | default "" | quote }}
      http:
        paths:
          {{- range .paths | default (list dict) }}
          - path: {{ .path | default "/" | quote }}
            pathType: {{ .pathType | default "Prefix" }}
            backend: { service: { name: {{ include "mycorrizal.name" $ }}, port: { name: control } } }
          {{- end }}
    {{- end }}
{{- end }}
