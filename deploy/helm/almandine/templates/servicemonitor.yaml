{{- if .Values.serviceMonitor.enabled -}}
{{- $name := include "almandine.name" . -}}
{{- $metricsKey := include "almandine.metricsPasswordKey" . -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- merge (dict "app.kubernetes.io/name" $name) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  endpoints:
    # Only the headless Service has this port, so each pod is scraped once, whether or not it is ready.
    - port: http-metrics
      interval: {{ .Values.serviceMonitor.interval }}
      {{- if and .Values.tls.http .Values.tls.existingSecret }}
      scheme: https
      tlsConfig:
        ca: {secret: {name: {{ quote .Values.tls.existingSecret }}, key: ca.crt}}
        serverName: {{ .Values.serviceMonitor.serverName | default (printf "%s.%s.svc" $name .Release.Namespace) | quote }}
      {{- end }}
      basicAuth:
        username: {name: {{ $name }}-metrics, key: username}
        password: {name: {{ include "almandine.secretName" . }}, key: {{ $metricsKey | default .Values.auth.passwordKey | quote }}}
---
# A ServiceMonitor can read the user name only from a Secret.
apiVersion: v1
kind: Secret
metadata: {{- include "almandine.metadata" (list . "-metrics") | nindent 2 }}
data:
  username: {{ empty $metricsKey | ternary "default" "metrics" | b64enc }}
{{- end }}
