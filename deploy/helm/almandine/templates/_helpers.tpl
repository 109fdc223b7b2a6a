{{- define "almandine.name" -}}
{{- $release := .Release.Name -}}
{{- .Values.fullnameOverride | default (contains "almandine" $release | ternary $release (print $release "-almandine")) -}}
{{- end -}}

{{/* The name and label of an object. Takes the root context and the suffix of the name. */}}
{{- define "almandine.metadata" -}}
{{- $name := include "almandine.name" (first .) -}}
name: {{ $name }}{{ last . }}
labels: {app.kubernetes.io/name: {{ $name }}}
{{- end -}}

{{- define "almandine.secretName" -}}
{{- .Values.auth.existingSecret | default (include "almandine.name" .) | quote -}}
{{- end -}}

{{/* Empty without an endpoint. With --reuse-values, the values may lack its section. */}}
{{- define "almandine.hasEndpoint" -}}
{{- if and (ne .Values.mode "standalone") (.Values.endpoint).enabled }}true{{ end -}}
{{- end -}}

{{/* The replicas of each shard. Unless a value says otherwise, an installed cluster keeps its number. */}}
{{- define "almandine.replicas" -}}
{{- if ne .Values.mode "cluster" -}}
{{- int .Values.group.replicas -}}
{{- else if hasKey .Values.cluster "replicas" -}}
{{- int .Values.cluster.replicas -}}
{{- else -}}
{{- $live := lookup "v1" "ConfigMap" .Release.Namespace (print (include "almandine.name" .) "-layout") -}}
{{- dig "data" "replicas" "2" $live -}}
{{- end -}}
{{- end -}}

{{- define "almandine.podCount" -}}
{{- if eq .Values.mode "cluster" -}}
{{- with .Values.cluster }}{{ add (mul .shards (add1 (include "almandine.replicas" $))) .spares }}{{ end -}}
{{- else if eq .Values.mode "group" -}}
{{- add1 .Values.group.replicas -}}
{{- else -}}
1
{{- end -}}
{{- end -}}

{{/* The addresses of the first pods, as list items. Takes the root context and their number. */}}
{{- define "almandine.addresses" -}}
{{- $name := include "almandine.name" (first .) -}}
{{- $addresses := list -}}
{{- range until (int (last .)) -}}
{{- $addresses = append $addresses (printf "%s-%d.%s-nodes:6379" $name . $name) -}}
{{- end -}}
{{- toYaml $addresses -}}
{{- end -}}

{{/* The volumes of the release's Secrets, as list items. Unlike variables, their files follow a change. */}}
{{- define "almandine.secretVolumes" -}}
- {name: auth, secret: {secretName: {{ include "almandine.secretName" . }}}}
{{- with .Values.tls.existingSecret }}
- {name: tls, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- end -}}

{{- define "almandine.secretMounts" -}}
- {name: auth, mountPath: /auth, readOnly: true}
{{- if .Values.tls.existingSecret }}
- {name: tls, mountPath: /tls, readOnly: true}
{{- end }}
{{- end -}}

{{/* The TLS flags of a subcommand, as list items. */}}
{{- define "almandine.clientTls" -}}
- --cacert=/tls/ca.crt
- --cert=/tls/tls.crt
- --key=/tls/tls.key
{{- end -}}

{{- define "almandine.image" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end -}}

{{/* Empty unless OpenShift is to assign the IDs. A release whose pods it has admitted with the chart's keeps those. */}}
{{- define "almandine.isOpenShift" -}}
{{- $value := dig "openShift" "auto" .Values.AsMap | toString -}}
{{- if eq $value "true" -}}
true
{{- else if and (eq $value "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1") -}}
  {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "almandine.name" .) -}}
  {{- if not (and (dig "status" "replicas" 0 $live) (dig "spec" "template" "spec" "securityContext" "runAsUser" 0 $live)) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "almandine.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The fields that the containers of all hooks share. */}}
{{- define "almandine.hookContainer" -}}
{{ include "almandine.image" . }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{- toYaml .Values.hooks.resources | nindent 2 }}
{{ include "almandine.containerSecurity" . }}
{{- end -}}

{{/* The fields that all pods share. */}}
{{- define "almandine.podDefaults" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- $security := .Values.podSecurityContext | default dict }}
{{- if include "almandine.isOpenShift" . }}
  {{- /* OpenShift assigns IDs from the project's range, and refuses the chart's defaults. */}}
  {{- range list "runAsUser" "runAsGroup" "fsGroup" }}
    {{- if eq (int (get $security .)) 65532 }}{{ $security = omit $security . }}{{ end }}
  {{- end }}
{{- end }}
securityContext: {{- toYaml $security | nindent 2 }}
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ toYaml (dict $field $value) }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Converts a map of parameters to flags, as list items. */}}
{{- define "almandine.flags" -}}
{{- $flags := list -}}
{{- range $name, $value := . -}}
  {{- $flags = append $flags (print "--" $name) -}}
  {{- range kindIs "slice" $value | ternary $value (list $value) -}}
    {{- if kindIs "bool" . -}}
      {{- $flags = append $flags (ternary "yes" "no" .) -}}
    {{- else if kindIs "string" . -}}
      {{- /* Kubernetes expands $(NAME) and $$ in arguments. */ -}}
      {{- $flags = append $flags (replace "$" "$$" .) -}}
    {{- else -}}
      {{- /* toString would print a million as 1e+06. */ -}}
      {{- $flags = append $flags (toJson .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toYaml $flags -}}
{{- end -}}

{{/* The key of the metrics' password in the Secret. Empty if there is none. */}}
{{- define "almandine.metricsPasswordKey" -}}
{{- $isGenerated := and .Values.serviceMonitor.enabled (not .Values.auth.existingSecret) -}}
{{- .Values.auth.metricsPasswordKey | default (ternary "metrics-password" "" $isGenerated) -}}
{{- end -}}
