{{- /*
The Jobs name the pods to keep, not those to remove. They are therefore correct from any previous size, which a
rollback needs: it runs the hooks that were rendered for the earlier revision.
*/ -}}

{{- /* A Job that runs the subcommands in `steps` in order. */ -}}
{{- define "almandine.hook" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $isEarly := eq .phase "PreSync" -}}
{{- $name := include "almandine.name" $root -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "almandine.metadata" (list $root .suffix) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    # Argo CD cannot tell an installation from an upgrade, and would run both Jobs at once.
    argocd.argoproj.io/hook: {{ .phase }}
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  backoffLimit: 3
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-hook}
      {{- with $values.hooks.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "almandine.podDefaults" $root | nindent 6 }}
      restartPolicy: Never
      {{- range $field, $steps := dict "initContainers" (initial .steps) "containers" (list (last .steps)) }}
      {{- if $steps }}
      {{ $field }}:
      {{- end }}
        {{- range $steps }}
        - name: {{ first . }}
          {{- include "almandine.hookContainer" $root | nindent 10 }}
          args:
            {{- toYaml . | nindent 12 }}
            - --node={{ $name }}:6379
          {{- if $values.tls.existingSecret }}
            {{- include "almandine.clientTls" $root | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
          {{- end }}
          env:
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: {{ include "almandine.secretName" $root }}, key: {{ quote $values.auth.passwordKey }}, optional: {{ $isEarly }}}}
            {{- if $isEarly }}
            - name: INSTALLED_LAYOUT
              valueFrom: {configMapKeyRef: {name: {{ $name }}-layout, key: replicas, optional: true}}
            {{- end }}
        {{- end }}
      {{- end }}
      {{- with $values.tls.existingSecret }}
      volumes:
        - {name: tls, secret: {secretName: {{ quote . }}, optional: {{ $isEarly }}}}
      {{- end }}
{{- end -}}

{{- if ne .Values.mode "standalone" -}}
{{- $timeout := .Values.hooks.timeoutSeconds -}}
{{- $pods := include "almandine.addresses" (list . (include "almandine.podCount" .)) | fromYamlArray -}}
{{- $size := list (print "--replicas=" (include "almandine.replicas" .)) -}}
{{- if eq .Values.mode "cluster" }}{{ $size = append $size (print "--shards=" .Values.cluster.shards) }}{{ end -}}
{{- $keep := concat (list (print "--timeout=" $timeout) "--keep") $pods -}}
{{- $scale := concat (list "scale") $size $keep -}}
{{- $remove := prepend $keep "remove" -}}

{{- /*
Members are removed only after their pods, or the kubelet would restart them and they would join again. Beforehand, a
cluster drains them, and a group checks that it can do without them.
*/ -}}
{{- $before := append (eq .Values.mode "cluster" | ternary $scale (append $remove "--dry-run")) "--ignore-missing" -}}
{{- /* Argo CD runs this Job before its first sync too. A failed connection would not prove that nothing is installed. */ -}}
{{- if .Release.IsInstall }}{{ $before = append $before "--only-if-env=INSTALLED_LAYOUT" }}{{ end -}}
{{- $converge := append $scale "--wait-for-missing" -}}
{{- $after := list (append $remove "--wait-for-missing") $converge -}}
{{- $installed := list (list "status" (print "--wait=" $timeout)) $converge -}}
{{- if and (eq .Values.mode "cluster") .Values.cluster.wholeDatabases -}}
  {{- $whole := list "database" "whole" "--unless-standby" "--wait" (print "--timeout=" $timeout) -}}
  {{- range .Values.cluster.wholeDatabases }}{{ $whole = append $whole (print (int .)) }}{{ end -}}
  {{- $installed = append $installed $whole -}}
  {{- $after = append $after $whole -}}
{{- end -}}
{{- /* Only the installation sets the site's role. Afterwards the Raft log owns it. */ -}}
{{- with (.Values.standby).from -}}
  {{- $follow := list "standby" "follow" "--no-wait" (print "--from=" (join "," .)) -}}
  {{- with $.Values.standby.sentinelName }}{{ $follow = append $follow (print "--sentinel=" .) }}{{ end -}}
  {{- $installed = append $installed $follow -}}
{{- end -}}

{{ include "almandine.hook" (dict "root" . "suffix" "-post-install" "phase" "Skip" "events" "post-install" "steps" $installed) }}
---
{{ include "almandine.hook" (dict "root" . "suffix" "-pre-upgrade" "phase" "PreSync" "events" "pre-upgrade,pre-rollback" "steps" (list $before)) }}
---
{{ include "almandine.hook" (dict "root" . "suffix" "-post-upgrade" "phase" "PostSync" "events" "post-upgrade,post-rollback" "steps" $after) }}
{{- end }}
