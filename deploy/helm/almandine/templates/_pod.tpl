{{/* The server's parameters, before `config` is applied. */}}
{{- define "almandine.parameters" -}}
# The AOF holds all data, so RDB snapshots are disabled, including the one at shutdown. That alone would make a cache.
save: ""
appendonly: true
http-port: 9121
# The kubelet probes the pod's first address, which may be IPv6.
http-bind: "* -::*"
{{- with include "almandine.metricsPasswordKey" . }}
http-metrics-password-file: /auth/{{ . }}
{{- end }}
requirepass-file: /auth/{{ .Values.auth.passwordKey }}
requirepass-accepted-file: /auth/{{ .Values.auth.passwordKey }}-accepted
{{- if ne .Values.mode "standalone" }}
masterauth-file: /auth/{{ .Values.auth.passwordKey }}
cluster-secret-file: /auth/{{ .Values.auth.clusterSecretKey }}
{{- if not (hasKey .Values.config "cluster-secret-accepted") }}
cluster-secret-accepted-file: /auth/{{ .Values.auth.clusterSecretKey }}-accepted
{{- end }}
# The first three pods exist at every size.
cluster-seeds: {{- include "almandine.addresses" (list . 3) | nindent 2 }}
{{- end }}
{{- if eq .Values.mode "group" }}
replication-group: {{ quote .Values.group.name }}
sentinel-port: 26379
{{- else if eq .Values.mode "cluster" }}
cluster-enabled: true
{{- if gt (int .Values.cluster.databases) 1 }}
cluster-databases: {{ int .Values.cluster.databases }}
{{- end }}
{{- end }}
{{- if include "almandine.hasEndpoint" . }}
{{ empty .Values.tls.existingSecret | ternary "endpoint-port" "endpoint-tls-port" }}: 6380
{{- end }}
{{- with (.Values.tier).size }}
tier-dir: /tier
tier-size: {{ replace "Gi" "gb" . }}
{{- end }}
{{- with .Values.standby }}
{{- with .user }}
standby-user: {{ quote . }}
{{- end }}
{{- if .existingSecret }}
standby-password-file: /standby/{{ .passwordKey | default "password" }}
{{- end }}
{{- if or (.tls).enabled (.tls).existingSecret }}
standby-tls: true
{{- end }}
{{- if (.tls).existingSecret }}
standby-tls-ca-cert-file: /standby-tls/ca.crt
{{- end }}
{{- if (.tls).clientCertificate }}
standby-tls-cert-file: /standby-tls/tls.crt
standby-tls-key-file: /standby-tls/tls.key
{{- end }}
{{- end }}
{{- if .Values.tls.existingSecret }}
port: 0
tls-port: 6379
tls-cert-file: /tls/tls.crt
tls-key-file: /tls/tls.key
tls-ca-cert-file: /tls/ca.crt
tls-auth-clients: {{ .Values.tls.requireClientCertificates | ternary "yes" "optional" | quote }}
tls-auto-reload-interval: 60
http-tls: {{ .Values.tls.http }}
tls-replication: true
tls-cluster: true
{{- if eq .Values.mode "group" }}
sentinel-tls-only: true
{{- end }}
{{- end }}
{{- end -}}

{{/* The template of the server pods. It does not depend on their number, so scaling restarts none of them. */}}
{{- define "almandine.pod" -}}
{{- $name := include "almandine.name" . -}}
{{- $hasPeers := ne .Values.mode "standalone" -}}
{{- $scheme := and .Values.tls.http (not (empty .Values.tls.existingSecret)) | ternary ", scheme: HTTPS" "" -}}
{{- $standbySecrets := dict "standby" (.Values.standby).existingSecret "standby-tls" ((.Values.standby).tls).existingSecret -}}
{{- $parameters := include "almandine.parameters" . | fromYaml -}}
{{- range $key, $value := .Values.config }}{{ $_ := set $parameters $key $value }}{{ end -}}
metadata:
  labels: {{- merge (dict "app.kubernetes.io/name" $name) .Values.podLabels | toYaml | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "almandine.podDefaults" . | nindent 2 }}
  # Leaves a minute after SIGTERM for the switchover and the final fsync.
  terminationGracePeriodSeconds: {{ add 60 (ternary .Values.stopWaitSeconds 0 $hasPeers) }}
  affinity:
    {{- with .Values.affinity }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {app.kubernetes.io/name: {{ $name }}}
    {{- end }}
  {{- if ne .Values.failureDomain "none" }}
  topologySpreadConstraints:
    - topologyKey: {{ eq .Values.failureDomain "host" | ternary "kubernetes.io/hostname" (printf "topology.kubernetes.io/%s" .Values.failureDomain) }}
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {app.kubernetes.io/name: {{ $name }}}
  {{- end }}
  containers:
    - name: almandine
      {{- include "almandine.image" . | nindent 6 }}
      args: {{- include "almandine.flags" $parameters | nindent 8 }}
        {{- if (.Values.external).addresses }}
        - --include=/external/$(POD_NAME).conf
        {{- end }}
      {{- /* Each reference names all of its fields. The API server would add the others, which Argo CD reports as a difference. */}}
      env:
        {{- if (.Values.external).addresses }}
        - name: POD_NAME
          valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}
        {{- end }}
        # For the preStop hook, and for subcommands run with kubectl exec.
        - name: REDISCLI_AUTH_FILE
          value: /auth/{{ .Values.auth.passwordKey }}
        - name: ALMANDINE_MAXMEMORY
          {{- if eq (include "almandine.maxmemory" .) (include "almandine.memoryRequest" .) }}
          valueFrom: {resourceFieldRef: {containerName: almandine, resource: requests.memory, divisor: "1"}}
          {{- else }}
          value: {{ include "almandine.maxmemory" . | quote }}
          {{- end }}
        {{- if $hasPeers }}
        # Behind a sidecar, peers see the proxy's address instead of the pod's.
        - name: ALMANDINE_CLUSTER_ANNOUNCE_IP
          valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}
        - name: ALMANDINE_REPLICA_ANNOUNCE_IP
          valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}
        {{- end }}
        {{- if eq .Values.mode "cluster" }}
        - name: ALMANDINE_CLUSTER_PRIMARIES
          valueFrom: {configMapKeyRef: {name: {{ $name }}-layout, key: shards}}
        - name: ALMANDINE_CLUSTER_REPLICAS
          valueFrom: {configMapKeyRef: {name: {{ $name }}-layout, key: replicas}}
        {{- end }}
        {{- with (.Values.standby).sentinelPasswordKey }}
        - name: ALMANDINE_STANDBY_SENTINEL_PASSWORD
          valueFrom: {secretKeyRef: {name: {{ quote $.Values.standby.existingSecret }}, key: {{ quote . }}}}
        {{- end }}
        {{- if eq .Values.failureDomain "region" }}
        - name: ALMANDINE_REGION
          valueFrom: {fieldRef: {apiVersion: v1, fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}
        {{- end }}
        {{- if has .Values.failureDomain (list "zone" "region") }}
        - name: ALMANDINE_AVAILABILITY_ZONE
          valueFrom: {fieldRef: {apiVersion: v1, fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        {{- else if eq .Values.failureDomain "host" }}
        - name: ALMANDINE_AVAILABILITY_ZONE
          valueFrom: {fieldRef: {apiVersion: v1, fieldPath: spec.nodeName}}
        {{- end }}
      ports:
        - {name: redis, containerPort: 6379}
        {{- if $hasPeers }}
        - {name: nodes, containerPort: 16379}
        {{- end }}
        {{- if eq .Values.mode "group" }}
        - {name: sentinel, containerPort: 26379}
        {{- end }}
        {{- if include "almandine.hasEndpoint" . }}
        - {name: endpoint, containerPort: 6380}
        {{- end }}
        - {name: http, containerPort: 9121}
      # Unlike /readyz, /healthz passes while the node loads or syncs, however long that takes.
      startupProbe:
        httpGet: {path: /healthz, port: http{{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 150
      livenessProbe:
        httpGet: {path: /healthz, port: http{{ $scheme }}}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
        # A stuck node must not wait for the deployment to become healthy.
        terminationGracePeriodSeconds: 10
      # A restarted replica holds up a rolling update until another pod may stop. The primary keeps the Services reachable.
      readinessProbe:
        httpGet: {path: "/readyz?route", port: http{{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 2
        {{- if $hasPeers }}
        # Takes the role of minReadySeconds, which Kubernetes before 1.34 ignores for Parallel pods.
        successThreshold: 3
      lifecycle:
        # A rolling update of Parallel pods may delete this one while another is down. Keep serving until it is back.
        preStop:
          exec:
            command:
              - /usr/local/bin/almandine
              - status
              - --wait={{ .Values.stopWaitSeconds }}
              - --rolling
              {{- if .Values.tls.existingSecret }}
              {{- include "almandine.clientTls" . | nindent 14 }}
              {{- end }}
        {{- end }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      {{- include "almandine.containerSecurity" . | nindent 6 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        {{- if (.Values.tier).size }}
        - {name: tier, mountPath: /tier}
        {{- end }}
        {{- include "almandine.secretMounts" . | nindent 8 }}
        {{- range $volume, $secret := $standbySecrets }}{{ if $secret }}
        - {name: {{ $volume }}, mountPath: /{{ $volume }}, readOnly: true}
        {{- end }}{{ end }}
        {{- if (.Values.external).addresses }}
        - {name: external, mountPath: /external, readOnly: true}
        {{- end }}
        # For `almandine check`, since the root file system is read-only.
        - {name: tmp, mountPath: /tmp}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    {{- include "almandine.secretVolumes" . | nindent 4 }}
    {{- range $volume, $secret := $standbySecrets }}{{ if $secret }}
    - {name: {{ $volume }}, secret: {secretName: {{ quote $secret }}}}
    {{- end }}{{ end }}
    {{- if (.Values.tier).size }}
    - name: tier
      ephemeral:
        volumeClaimTemplate:
          spec:
            accessModes: [ReadWriteOnce]
            {{- with .Values.tier.storageClass }}
            storageClassName: {{ quote . }}
            {{- end }}
            resources: {requests: {storage: {{ quote .Values.tier.size }}}}
    {{- end }}
    {{- if (.Values.external).addresses }}
    - {name: external, configMap: {name: {{ $name }}-external}}
    {{- end }}
    - {name: tmp, emptyDir: {}}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
