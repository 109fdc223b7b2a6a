{{- /*
A rollback applies the manifest that Helm has stored, so a password in it would replace one that was changed since, and
an empty Secret in it could clear them all. The Secret therefore comes from a hook, which no rollback runs.
*/ -}}
{{- if not .Values.auth.existingSecret -}}
{{- $name := include "almandine.name" . -}}
{{- $live := lookup "v1" "Secret" .Release.Namespace $name -}}
{{- $liveAnnotations := dig "metadata" "annotations" dict $live -}}

{{- /* Helm deletes the Secret before it runs the hook again, and may have been interrupted there. */ -}}
{{- if not $live -}}
  {{- range dig "spec" "template" "spec" "volumes" list (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
    {{- if eq (dig "secret" "secretName" "" .) $name -}}
      {{- fail (printf "the pods use the Secret %s, which is missing, and new passwords would lock out their clients; create it again, for example from the output of `helm get hooks %s`" $name $.Release.Name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- $keys := list .Values.auth.passwordKey .Values.auth.clusterSecretKey (include "almandine.metricsPasswordKey" .) | compact | uniq -}}
{{- $data := deepCopy ($live.data | default dict) -}}
{{- $lacksKey := false -}}
{{- range $keys -}}
  {{- if not (hasKey $data .) -}}
    {{- $_ := set $data . (randAlphaNum 32 | b64enc) -}}
    {{- $lacksKey = true -}}
  {{- end -}}
{{- end -}}
{{- /* The Secret outlives the release, as the volumes do. */ -}}
{{- $keep := dict "helm.sh/resource-policy" "keep" -}}

{{- /* An API server answers with a list, even an empty one. `helm template` and Argo CD get nothing, and have no revisions. */ -}}
{{- $isOffline := not (or $live (lookup "apps/v1" "StatefulSet" .Release.Namespace "")) -}}
{{- /* Helm 3 cannot roll back to a revision that lists the Secret from one that does not, and deletes the keys that a revision drops. */ -}}
{{- $isHelm3 := semverCompare "<4.0.0-0" .Capabilities.HelmVersion.Version -}}
{{- $mustStayListed := and $isHelm3 $live (not (hasKey $liveAnnotations "helm.sh/hook")) -}}

{{- if or $isOffline $mustStayListed }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "almandine.metadata" (list . "") | nindent 2 }}
  annotations: {{- toYaml $keep | nindent 4 }}
data:
  {{- range $keys }}
  {{ quote . }}: {{ get $data . | quote }}
  {{- end }}
{{- else if $lacksKey }}
{{- /* This replaces the whole Secret, so it repeats all that the Secret has. */}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- merge (dict "app.kubernetes.io/name" $name) (dig "metadata" "labels" dict $live) | toYaml | nindent 4 }}
  {{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-2" }}
  annotations: {{- merge $hook $keep $liveAnnotations | toYaml | nindent 4 }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
