{{- /*
Checks the new parameters with the new image before any pod stops. It reads no file and needs no running pod, because
those may be missing or broken until this very installation or upgrade.
*/ -}}
{{- if dig "check" true .Values.hooks -}}
{{- $name := include "almandine.name" . -}}
{{- $parameters := include "almandine.parameters" . | fromYaml -}}
{{- range $key, $value := .Values.config }}{{ $_ := set $parameters $key $value }}{{ end -}}
{{- $parameters = omit $parameters "include" "requirepass-file" "requirepass-accepted-file" "masterauth-file" "cluster-secret-file" "cluster-secret-accepted-file" "standby-password-file" "http-metrics-password-file" -}}
{{- $maxmemory := include "almandine.maxmemory" . -}}
{{- /* If ready pods are known to get less memory, they must be checked. A later rollback may find them broken. */ -}}
{{- $isLowered := include "almandine.lowersMaxmemory" . -}}
{{- $hasRecord := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-memory") -}}
# Tells the next run of the Job whether maxmemory falls, even if it cannot log in.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "almandine.metadata" (list . "-memory") | nindent 2 }}
data:
  maxmemory: {{ hasKey .Values.config "maxmemory" | ternary "0" $maxmemory | quote }}
{{- range $suffix := list "-check" "-pre-install" }}{{ with $ }}
{{- $isFirst := eq $suffix "-pre-install" }}
{{- /* Right after `helm uninstall`, DNS still has the addresses of the old pods, which would look like silent nodes. */}}
{{- $mayHaveNodes := or (not $isFirst) (include "almandine.liveMaxmemory" .) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "almandine.metadata" (list . $suffix) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if $isFirst }}pre-install{{ else }}pre-upgrade{{ if not $isLowered }},pre-rollback{{ end }}{{ end }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    # Helm prints the logs of containers, but not those of init containers.
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: {{ ternary "Skip" "PreSync" $isFirst }}
    argocd.argoproj.io/sync-wave: "-1"
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-hook}
      {{- with .Values.hooks.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "almandine.podDefaults" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: parameters
          {{- include "almandine.hookContainer" . | nindent 10 }}
          args:
            - check
            - --no-files
            {{- include "almandine.flags" $parameters | nindent 12 }}
          env:
            - {name: ALMANDINE_MAXMEMORY, value: {{ quote $maxmemory }}}
            {{- if ne .Values.mode "standalone" }}
            - {name: ALMANDINE_CLUSTER_SECRET, value: placeholder}
            {{- end }}
            {{- if eq .Values.mode "cluster" }}
            - {name: ALMANDINE_CLUSTER_PRIMARIES, value: {{ quote .Values.cluster.shards }}}
            - {name: ALMANDINE_CLUSTER_REPLICAS, value: {{ include "almandine.replicas" . | quote }}}
            {{- end }}
        {{- if and $mayHaveNodes (not (hasKey .Values.config "maxmemory")) (ne $maxmemory "0") }}
        - name: memory
          {{- include "almandine.hookContainer" . | nindent 10 }}
          args:
            - status
            - --fits={{ $maxmemory }}
            {{- if $isLowered }}
            - --require-reply
            {{- end }}
            {{- range include "almandine.addresses" (list . (eq .Values.mode "standalone" | ternary 1 3)) | fromYamlArray }}
            - --node={{ . }}
            {{- end }}
          {{- if .Values.tls.existingSecret }}
            {{- include "almandine.clientTls" . | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
          {{- end }}
          env:
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: {{ include "almandine.secretName" . }}, key: {{ quote .Values.auth.passwordKey }}, optional: true}}
            - name: ALMANDINECLI_PREVIOUS_MAXMEMORY
              {{- with and (not $hasRecord) (include "almandine.liveMaxmemory" .) }}
              value: {{ quote . }}
              {{- else }}
              valueFrom: {configMapKeyRef: {name: {{ $name }}-memory, key: maxmemory, optional: true}}
              {{- end }}
        {{- end }}
      {{- with .Values.tls.existingSecret }}
      volumes:
        - {name: tls, secret: {secretName: {{ quote . }}, optional: true}}
      {{- end }}
{{- end }}{{ end }}
{{- end }}
