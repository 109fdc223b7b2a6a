# Generated; see docs/guides/kubernetes.md.
# helm template almandine-cluster --no-hooks --set=auth.existingSecret=almandine-cluster --set=mode=cluster deploy/helm/almandine
---
# Source: almandine/templates/statefulset.yaml
# Host drains evict at most one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: almandine-cluster
  labels: {app.kubernetes.io/name: almandine-cluster}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: almandine-cluster}
---
# Source: almandine/templates/check.yaml
# Tells the next run of the Job whether maxmemory falls, even if it cannot log in.
apiVersion: v1
kind: ConfigMap
metadata:
  name: almandine-cluster-memory
  labels: {app.kubernetes.io/name: almandine-cluster}
data:
  maxmemory: "1073741824"
---
# Source: almandine/templates/statefulset.yaml
# The size at which a new cluster forms. It is outside the pod template, so that a change restarts no pod.
# Its presence tells the hooks that the release is installed.
apiVersion: v1
kind: ConfigMap
metadata:
  name: almandine-cluster-layout
  labels: {app.kubernetes.io/name: almandine-cluster}
data:
  shards: "3"
  replicas: "2"

---
# Source: almandine/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: almandine-cluster-nodes
  labels: {app.kubernetes.io/name: almandine-cluster}
spec:
  clusterIP: None
  # Nodes must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: almandine-cluster}
  ports:
    - {name: redis, port: 6379}
    - {name: nodes, port: 16379}
    - {name: http-metrics, port: 9121}
---
# Source: almandine/templates/services.yaml
# Routes to any ready node.
apiVersion: v1
kind: Service
metadata:
  name: almandine-cluster
  labels: {app.kubernetes.io/name: almandine-cluster}
spec:
  selector: {app.kubernetes.io/name: almandine-cluster}
  ports:
    - {name: redis, port: 6379}
---
# Source: almandine/templates/services.yaml
# Routes to any ready node, which forwards the requests to the primaries.
apiVersion: v1
kind: Service
metadata:
  name: almandine-cluster-endpoint
  labels: {app.kubernetes.io/name: almandine-cluster}
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: almandine-cluster}
  ports:
    - {name: redis, port: 6379, targetPort: 6380}

---
# Source: almandine/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: almandine-cluster
  labels: {app.kubernetes.io/name: almandine-cluster}
  annotations:
    almandine/fixed-values: cluster
    almandine/pod-checksum: "dc008e684c6fd6140f77ad0e034dabe23a6bbfd36fd61a39044b1992368b5f6d"
spec:
  serviceName: almandine-cluster-nodes
  replicas: 9
  # Start all pods at once: after a full outage, no node becomes ready until there is a quorum.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: almandine-cluster}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: almandine-cluster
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
      # Leaves a minute after SIGTERM for the switchover and the final fsync.
      terminationGracePeriodSeconds: 180
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: almandine-cluster}
      containers:
        - name: almandine
          image: "almandine:0.11.0"
          imagePullPolicy: IfNotPresent
          args:
            - --appendonly
            - "yes"
            - --cluster-enabled
            - "yes"
            - --cluster-secret-accepted-file
            - /auth/cluster-secret-accepted
            - --cluster-secret-file
            - /auth/cluster-secret
            - --cluster-seeds
            - almandine-cluster-0.almandine-cluster-nodes:6379
            - almandine-cluster-1.almandine-cluster-nodes:6379
            - almandine-cluster-2.almandine-cluster-nodes:6379
            - --endpoint-port
            - "6380"
            - --http-bind
            - '* -::*'
            - --http-port
            - "9121"
            - --masterauth-file
            - /auth/password
            - --requirepass-accepted-file
            - /auth/password-accepted
            - --requirepass-file
            - /auth/password
            - --save
            - ""
          env:
            # For the preStop hook, and for subcommands run with kubectl exec.
            - name: REDISCLI_AUTH_FILE
              value: /auth/password
            - name: ALMANDINE_MAXMEMORY
              valueFrom: {resourceFieldRef: {containerName: almandine, resource: requests.memory, divisor: "1"}}
            # Behind a sidecar, peers see the proxy's address instead of the pod's.
            - name: ALMANDINE_CLUSTER_ANNOUNCE_IP
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}
            - name: ALMANDINE_REPLICA_ANNOUNCE_IP
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: status.podIP}}
            - name: ALMANDINE_CLUSTER_PRIMARIES
              valueFrom: {configMapKeyRef: {name: almandine-cluster-layout, key: shards}}
            - name: ALMANDINE_CLUSTER_REPLICAS
              valueFrom: {configMapKeyRef: {name: almandine-cluster-layout, key: replicas}}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: nodes, containerPort: 16379}
            - {name: endpoint, containerPort: 6380}
            - {name: http, containerPort: 9121}
          # Unlike /readyz, /healthz passes while the node loads or syncs, however long that takes.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A stuck node must not wait for the deployment to become healthy.
            terminationGracePeriodSeconds: 10
          # A restarted replica holds up a rolling update until another pod may stop. The primary keeps the Services reachable.
          readinessProbe:
            httpGet: {path: "/readyz?route", port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            # Takes the role of minReadySeconds, which Kubernetes before 1.34 ignores for Parallel pods.
            successThreshold: 3
          lifecycle:
            # A rolling update of Parallel pods may delete this one while another is down. Keep serving until it is back.
            preStop:
              exec:
                command:
                  - /usr/local/bin/almandine
                  - status
                  - --wait=120
                  - --rolling
          resources:
            limits:
              memory: 1536Mi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: auth, mountPath: /auth, readOnly: true}
            # For `almandine check`, since the root file system is read-only.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: auth, secret: {secretName: "almandine-cluster"}}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    # The API server adds the type, and Argo CD would report it as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: "10Gi"}}
