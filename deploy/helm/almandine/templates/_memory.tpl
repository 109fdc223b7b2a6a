{{/* Converts a quantity such as 1.5Gi to bytes. A missing one is 0. */}}
{{- define "almandine.bytes" -}}
{{- $text := toString (. | default 0) -}}
{{- $number := regexFind "^[0-9.]+([eE][-+]?[0-9]+)?" $text -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- $unit := get $units (trimPrefix $number $text) -}}
{{- if not (and $number $unit) }}{{ fail (printf "resources: %q is not an amount of memory" $text) }}{{ end -}}
{{- mulf $number $unit | ceil | int64 -}}
{{- end -}}

{{/* The memory request in bytes. Kubernetes takes the limit for a missing one. */}}
{{- define "almandine.memoryRequest" -}}
{{- include "almandine.bytes" (((.Values.resources).requests).memory | default ((.Values.resources).limits).memory) -}}
{{- end -}}

{{/* The request, lowered until the limit is 1.5 times as much, and 200 MiB more. A tiny limit still leaves 16 MiB. */}}
{{- define "almandine.maxmemory" -}}
{{- $bytes := int64 (include "almandine.memoryRequest" .) -}}
{{- with int64 (include "almandine.bytes" ((.Values.resources).limits).memory) -}}
  {{- $bytes = min ($bytes | default .) (div (mul . 2) 3) (max (sub . 209715200) 16777216) -}}
{{- end -}}
{{- $bytes -}}
{{- end -}}

{{/* The maxmemory that the chart gave the installed release. Empty without one, and under Argo CD, which has no lookup. */}}
{{- define "almandine.liveMaxmemory" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "almandine.name" .) -}}
  {{- $container := first .spec.template.spec.containers -}}
  {{- $bytes := include "almandine.bytes" (dig "resources" "requests" "memory" 0 $container) -}}
  {{- range $container.env }}{{ if and (eq .name "ALMANDINE_MAXMEMORY") .value }}{{ $bytes = .value }}{{ end }}{{ end -}}
  {{- $bytes -}}
{{- end -}}
{{- end -}}

{{/* Empty unless the release has a ready pod, and a higher maxmemory than it is about to get. */}}
{{- define "almandine.lowersMaxmemory" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "almandine.name" .) -}}
{{- if and (dig "status" "readyReplicas" 0 $live) (not (hasKey .Values.config "maxmemory")) -}}
  {{- if gt (int64 (include "almandine.liveMaxmemory" .)) (int64 (include "almandine.maxmemory" .)) }}true{{ end -}}
{{- end -}}
{{- end -}}
