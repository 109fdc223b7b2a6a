{{- /* The defaults are repeated here, because `helm upgrade --reuse-values` ignores new ones in values.yaml. */ -}}
{{- define "almandine.backupPod" -}}
{{- $name := include "almandine.name" . -}}
{{- $backup := .Values.backup -}}
metadata:
  labels: {{- merge (dict "app.kubernetes.io/name" (print $name "-backup")) ($backup.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with $backup.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "almandine.podDefaults" . | nindent 2 }}
  restartPolicy: {{ if $backup.follow }}Always{{ else }}Never{{ end }}
  {{- with $backup.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  containers:
    - name: backup
      {{- include "almandine.image" . | nindent 6 }}
      args:
        - backup
        - {{ quote $backup.destination }}
        - --keep-for={{ $backup.keepFor | default "14d" }}
        {{- if ne .Values.mode "standalone" }}
        - --prefer-replica
        {{- end }}
        {{- if $backup.follow }}
        - --follow
        - --every={{ $backup.every | default "24h" }}
        {{- end }}
        - --node={{ $name }}:6379
        - --password-file=/auth/{{ .Values.auth.passwordKey }}
        {{- if .Values.tls.existingSecret }}
        {{- include "almandine.clientTls" . | nindent 8 }}
        {{- end }}
      {{- with $backup.existingSecret }}
      envFrom:
        - secretRef: {name: {{ quote . }}}
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{- $backup.resources | default dict | toYaml | nindent 8 }}
      {{- include "almandine.containerSecurity" . | nindent 6 }}
      volumeMounts: {{- include "almandine.secretMounts" . | nindent 8 }}
        {{- with $backup.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes: {{- include "almandine.secretVolumes" . | nindent 4 }}
    {{- with $backup.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}

{{- if (.Values.backup).destination -}}
{{- $name := include "almandine.name" . -}}
{{- if .Values.backup.follow -}}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "almandine.metadata" (list . "-backup") | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}-backup}
  template: {{- include "almandine.backupPod" . | nindent 4 }}
{{- else -}}
{{- if gt (len $name) 45 }}{{ fail "the name is too long for a CronJob; use backup.follow, or a name of at most 45 characters" }}{{ end -}}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "almandine.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ .Values.backup.schedule | default "0 3 * * *" | quote }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A pod that never starts would otherwise hold up all later backups.
      activeDeadlineSeconds: 82800
      template: {{- include "almandine.backupPod" . | nindent 8 }}
{{- end }}
{{- end }}
