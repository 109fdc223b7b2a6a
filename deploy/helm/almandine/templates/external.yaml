{{- with (.Values.external).addresses -}}
{{- $name := include "almandine.name" $ -}}
{{- $type := $.Values.external.serviceType | default "LoadBalancer" -}}
{{- $pods := int (include "almandine.podCount" $) -}}
{{- if ne $.Values.mode "cluster" }}{{ fail "external.addresses needs mode=cluster; for a group, see proxy.serviceType" }}{{ end -}}
{{- if lt (len .) $pods }}{{ fail (printf "external.addresses needs an entry for each of the %d pods" $pods) }}{{ end -}}
# All pods share one template, so each includes the file with its name.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "almandine.metadata" (list $ "-external") | nindent 2 }}
data:
  {{- range $ordinal, $it := . }}
  {{ $name }}-{{ $ordinal }}.conf: |
    cluster-announce-client-ipv4 "{{ $it.ipv4 }}"
    cluster-announce-client-ipv6 "{{ $it.ipv6 }}"
    cluster-announce-client-{{ if $.Values.tls.existingSecret }}tls-{{ end }}port {{ $it.port | default 6379 }}
  {{- end }}
{{- range $ordinal, $it := slice . 0 $pods }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "almandine.metadata" (list $ (print "-external-" $ordinal)) | nindent 2 }}
  {{- with $it.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if $it.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  # The cluster decides where clients go.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $ordinal }}}
  ports:
    - name: redis
      port: {{ $it.port | default 6379 }}
      targetPort: 6379
      {{- if eq $type "NodePort" }}
      nodePort: {{ required "with NodePort, each of external.addresses needs a port" $it.port }}
      {{- end }}
{{- end }}
{{- end }}
