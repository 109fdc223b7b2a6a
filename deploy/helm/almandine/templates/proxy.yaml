{{- /* The proxy lists the pods of the largest group, so scaling does not restart it. */ -}}
{{- define "almandine.groupSizeMax" }}5{{ end -}}

{{- define "almandine.haproxy" -}}
{{- $name := include "almandine.name" . -}}
global
  maxconn 4000
defaults
  mode tcp
  timeout connect 1s
  timeout check 500ms
  # About the most that HAProxy allows, for idle subscribers. TCP keepalive finds dead peers.
  timeout client 24d
  timeout server 24d
  option clitcpka
  option srvtcpka
listen primary
  bind :6379
  # For an IPv6 network. A wildcard would fail on a host without IPv6.
  bind "${POD_IP}:6379"
  option httpchk GET /primary
  # Close the connections to a demoted primary, so that its clients reconnect.
  # One failed check may be a lost packet, so a second one follows at once.
  default-server check port 9121 inter 250ms fastinter 20ms fall 2 rise 1 on-marked-down shutdown-sessions
  # Each name is the Service of one pod. Its address outlives the pod, so DNS caching cannot delay a failover.
  {{- range until (int (include "almandine.groupSizeMax" .)) }}
  server {{ $name }}-{{ . }} {{ $name }}-pod-{{ . }}:6379
  {{- end }}
{{- end -}}

{{- if and (eq .Values.mode "group") .Values.proxy.enabled -}}
{{- $name := include "almandine.name" . -}}
{{- range until (int (include "almandine.groupSizeMax" .)) }}
apiVersion: v1
kind: Service
metadata: {{- include "almandine.metadata" (list $ (print "-pod-" .)) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $name }}-{{ . }}}
  ports:
    - {name: redis, port: 6379}
    - {name: tcp-health, port: 9121}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "almandine.metadata" (list . "-primary") | nindent 2 }}
data:
  haproxy.cfg: | {{- include "almandine.haproxy" . | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "almandine.metadata" (list . "-primary") | nindent 2 }}
  {{- with .Values.proxy.serviceAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.proxy.serviceType }}
  selector: {app.kubernetes.io/name: {{ $name }}-primary}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "almandine.metadata" (list . "-primary") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}-primary}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "almandine.metadata" (list . "-primary") | nindent 2 }}
spec:
  replicas: {{ .Values.proxy.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}-primary}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-primary}
      annotations:
        almandine/config-checksum: {{ include "almandine.haproxy" . | sha256sum | quote }}
    spec:
      {{- include "almandine.podDefaults" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: {{ $name }}-primary}
      containers:
        - name: haproxy
          image: {{ quote .Values.proxy.image }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            tcpSocket: {port: redis}
          resources: {{- toYaml .Values.proxy.resources | nindent 12 }}
          {{- include "almandine.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: configuration, mountPath: /usr/local/etc/haproxy}
      volumes:
        - name: configuration
          configMap: {name: {{ $name }}-primary}
{{- end }}
