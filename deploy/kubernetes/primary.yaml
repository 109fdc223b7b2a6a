# Generated; see docs/guides/kubernetes.md.
# helm template almandine --no-hooks --set=auth.existingSecret=almandine --show-only=templates/proxy.yaml deploy/helm/almandine
---
# Source: almandine/templates/proxy.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: almandine-primary
  labels: {app.kubernetes.io/name: almandine}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: almandine-primary}
---
# Source: almandine/templates/proxy.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: almandine-primary
  labels: {app.kubernetes.io/name: almandine}
data:
  haproxy.cfg: |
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
      server almandine-0 almandine-pod-0:6379
      server almandine-1 almandine-pod-1:6379
      server almandine-2 almandine-pod-2:6379
      server almandine-3 almandine-pod-3:6379
      server almandine-4 almandine-pod-4:6379
---
# Source: almandine/templates/proxy.yaml
apiVersion: v1
kind: Service
metadata:
  name: almandine-pod-0
  labels: {app.kubernetes.io/name: almandine}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: almandine-0}
  ports:
    - {name: redis, port: 6379}
    - {name: tcp-health, port: 9121}
---
# Source: almandine/templates/proxy.yaml
apiVersion: v1
kind: Service
metadata:
  name: almandine-pod-1
  labels: {app.kubernetes.io/name: almandine}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: almandine-1}
  ports:
    - {name: redis, port: 6379}
    - {name: tcp-health, port: 9121}
---
# Source: almandine/templates/proxy.yaml
apiVersion: v1
kind: Service
metadata:
  name: almandine-pod-2
  labels: {app.kubernetes.io/name: almandine}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: almandine-2}
  ports:
    - {name: redis, port: 6379}
    - {name: tcp-health, port: 9121}
---
# Source: almandine/templates/proxy.yaml
apiVersion: v1
kind: Service
metadata:
  name: almandine-pod-3
  labels: {app.kubernetes.io/name: almandine}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: almandine-3}
  ports:
    - {name: redis, port: 6379}
    - {name: tcp-health, port: 9121}
---
# Source: almandine/templates/proxy.yaml
apiVersion: v1
kind: Service
metadata:
  name: almandine-pod-4
  labels: {app.kubernetes.io/name: almandine}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: almandine-4}
  ports:
    - {name: redis, port: 6379}
    - {name: tcp-health, port: 9121}
---
# Source: almandine/templates/proxy.yaml
apiVersion: v1
kind: Service
metadata:
  name: almandine-primary
  labels: {app.kubernetes.io/name: almandine}
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: almandine-primary}
  ports:
    - {name: redis, port: 6379}
---
# Source: almandine/templates/proxy.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: almandine-primary
  labels: {app.kubernetes.io/name: almandine}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: almandine-primary}
  template:
    metadata:
      labels: {app.kubernetes.io/name: almandine-primary}
      annotations:
        almandine/config-checksum: "c172117d2dcd10244f3e1b208622108a4dceafda16be7e6fb24cc469307f0b8d"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: almandine-primary}
      containers:
        - name: haproxy
          image: "docker.io/library/haproxy:lts"
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            tcpSocket: {port: redis}
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: configuration, mountPath: /usr/local/etc/haproxy}
      volumes:
        - name: configuration
          configMap: {name: almandine-primary}
