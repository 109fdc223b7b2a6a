# A stable address for the primary of group.yaml, for clients without failover support. HAProxy polls /primary on each node.
# Clients connect to almandine-primary:6379.
apiVersion: v1
kind: ConfigMap
metadata:
  name: almandine-primary
data:
  haproxy.cfg: |
    global
      maxconn 4000
    defaults
      mode tcp
      timeout connect 1s
      timeout check 1s
      timeout client 1h
      timeout server 1h
      option clitcpka
      option srvtcpka
    resolvers pods
      parse-resolv-conf
      timeout resolve 500ms
      timeout retry 500ms
      hold valid 500ms
    listen primary
      bind :6379
      option httpchk GET /primary
      # Close the connections to a demoted primary, so that its clients reconnect.
      default-server check port 9121 inter 250ms fall 1 rise 1 on-marked-down shutdown-sessions resolvers pods resolve-prefer ipv4 init-addr none
      server almandine-0 "almandine-0.almandine-nodes.${NAMESPACE}.svc.cluster.local:6379"
      server almandine-1 "almandine-1.almandine-nodes.${NAMESPACE}.svc.cluster.local:6379"
      server almandine-2 "almandine-2.almandine-nodes.${NAMESPACE}.svc.cluster.local:6379"
---
apiVersion: v1
kind: Service
metadata:
  name: almandine-primary
spec:
  selector: {app.kubernetes.io/name: almandine-primary}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: almandine-primary
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: almandine-primary}
  template:
    metadata:
      labels: {app.kubernetes.io/name: almandine-primary}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 99
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: haproxy
          image: docker.io/library/haproxy:lts
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe:
            tcpSocket: {port: redis}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: configuration, mountPath: /usr/local/etc/haproxy}
      volumes:
        - name: configuration
          configMap: {name: almandine-primary}
