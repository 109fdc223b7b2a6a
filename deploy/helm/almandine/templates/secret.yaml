{{- /*
A rollback applies the manifest that Helm has stored, so a password in it would replace one that was changed since.
The passwords therefore come from a hook, which no rollback runs.
*/ -}}
{{- if not .Values.auth.existingSecret -}}
{{- $name := include "almandine.name" . -}}
{{- $live := lookup "v1" "Secret" .Release.Namespace $name -}}
{{- $liveData := $live.data | default dict -}}
{{- $liveAnnotations := dig "metadata" "annotations" dict $live -}}
{{- $keys := list .Values.auth.passwordKey .Values.auth.clusterSecretKey (include "almandine.metricsPasswordKey" .) | compact | uniq -}}
{{- $generated := dict -}}
{{- range $keys }}{{ if not (hasKey $liveData .) }}{{ $_ := set $generated . (randAlphaNum 32) }}{{ end }}{{ end -}}
{{- /* The Secret outlives the release, as the volumes do. */ -}}
{{- $keep := dict "helm.sh/resource-policy" "keep" -}}
{{- $fromHook := merge (dict "almandine/source" "hook") $keep -}}
{{- $isHelm3 := semverCompare "<4.0.0-0" .Capabilities.HelmVersion.Version -}}
{{- /* Only an API server reports kinds. The output of `helm template` is never rolled back. */ -}}
{{- $isOffline := not (.Capabilities.APIVersions.Has "v1/Secret") -}}
{{- /* Helm 3 cannot roll back to a revision that lists the Secret from one that does not, and deletes the keys that a revision drops. */ -}}
{{- $mustStayListed := and $isHelm3 $live (not (hasKey $liveAnnotations "almandine/source")) -}}

{{- if or $isOffline $mustStayListed }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "almandine.metadata" (list . "") | nindent 2 }}
  annotations: {{- toYaml $keep | nindent 4 }}
data:
  {{- range $keys }}
  {{ quote . }}: {{ dig . (get $generated . | b64enc) $liveData | quote }}
  {{- end }}
{{- else if $generated }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- merge (dict "app.kubernetes.io/name" $name) (dig "metadata" "labels" dict $live) | toYaml | nindent 4 }}
  {{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-2" }}
  annotations: {{- merge $hook $fromHook $liveAnnotations | toYaml | nindent 4 }}
{{- /*
Helm replaces the whole Secret, so this repeats the keys that it has. None may be in `data`: Helm would own that
field, and clear it when it applies the empty Secret below.
*/}}
stringData:
  {{- range $key, $value := $liveData }}
  {{ quote $key }}: {{ b64dec $value | toJson }}
  {{- end }}
  {{- toYaml $generated | nindent 2 }}
{{- if not (or $live $isHelm3) }}
---
# With --no-hooks, the operator fills this in. Helm 3 would refuse to create it after the hook.
apiVersion: v1
kind: Secret
metadata:
  {{- include "almandine.metadata" (list . "") | nindent 2 }}
  annotations: {{- toYaml $fromHook | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
