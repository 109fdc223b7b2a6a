{{/* The choices that existing data and running nodes depend on. */}}
{{- define "almandine.fixedValues" -}}
{{ .Values.mode }}{{ if eq .Values.mode "group" }} {{ .Values.group.name }}{{ end }}
{{- if and .Values.tls.existingSecret (ne .Values.mode "standalone") }} with TLS{{ end }}
{{- end -}}

{{/* Rejects what the schema cannot express. */}}
{{- define "almandine.check" -}}
{{- $name := include "almandine.name" . -}}
{{- $pods := int (include "almandine.podCount" .) -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,48}[a-z0-9])?$" $name) -}}
  {{- fail (printf "%q must be a DNS label of at most 50 characters; set fullnameOverride" $name) -}}
{{- end -}}
{{- if and (eq .Values.mode "cluster") (lt $pods 3) -}}
  {{- fail "a cluster needs at least three pods to keep its quorum during a restart" -}}
{{- end -}}
{{- $copies := eq .Values.mode "cluster" | ternary (add1 (include "almandine.replicas" .)) $pods -}}
{{- if gt (int (get .Values.config "min-insync")) (int $copies) -}}
  {{- fail "config.min-insync exceeds the number of nodes in a shard, so every write would fail" -}}
{{- end -}}
{{- $request := int64 (include "almandine.memoryRequest" .) -}}
{{- if and $request (lt $request 1048576) }}{{ fail "the memory request is less than 1Mi; the unit m means thousandths of a byte" }}{{ end -}}
{{- with int64 (include "almandine.bytes" ((.Values.resources).limits).memory) -}}
  {{- if gt $request . }}{{ fail "resources.requests.memory exceeds resources.limits.memory; set both" }}{{ end -}}
{{- end -}}
{{- with .Values.standby -}}
  {{- if and .from (eq $.Values.mode "standalone") }}{{ fail "standby.from needs a group or a cluster" }}{{ end -}}
  {{- if and .sentinelName (ne $.Values.mode "group") }}{{ fail "standby.sentinelName needs mode=group" }}{{ end -}}
  {{- if and .sentinelPasswordKey (not .existingSecret) }}{{ fail "standby.sentinelPasswordKey needs standby.existingSecret" }}{{ end -}}
  {{- if and (.tls).clientCertificate (not (.tls).existingSecret) }}{{ fail "standby.tls.clientCertificate needs standby.tls.existingSecret" }}{{ end -}}
{{- end -}}
{{- $reserved := "^((tls-|endpoint-(tls-)?|http-|sentinel-|cluster-|bus-)?port|http-bind|dir|daemonize|requirepass|masterauth|replication-group|cluster(-(enabled|seeds|secret|primaries|replicas|announce-ip))?)$" -}}
{{- range keys .Values.config -}}
  {{- if regexMatch $reserved . }}{{ fail (printf "config.%s is managed by the chart" .) }}{{ end -}}
{{- end -}}

{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- with dig "metadata" "annotations" "almandine/fixed-values" "" $live -}}
  {{- $wanted := include "almandine.fixedValues" $ -}}
  {{- if ne . $wanted -}}
    {{- fail (printf "cannot change %q to %q; install a second release and copy the data" . $wanted) -}}
  {{- end -}}
  {{- /* Kubernetes would restart a remaining voter while it deletes the surplus ones. */ -}}
  {{- $restarts := ne (get $live.metadata.annotations "almandine/pod-checksum") (include "almandine.pod" $ | sha256sum) -}}
  {{- if and (eq $.Values.mode "group") (lt $pods (int $live.spec.replicas)) $restarts -}}
    {{- fail "lower group.replicas in a separate upgrade: restarting pods at the same time would lose the quorum" -}}
  {{- end -}}
{{- end -}}
{{- end -}}
