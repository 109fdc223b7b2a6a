# A cluster of three primaries with one replica each, for cluster-aware clients. See docs/containers.md for the settings to
# adapt. Create the Secret first:
#   kubectl create secret generic almandine-cluster --from-literal=password=... --from-literal=cluster-secret=...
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
---
# Entry point for clients, which discover the topology from any ready node.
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
# Host drains evict at most one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: almandine-cluster
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: almandine-cluster}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: almandine-cluster
  labels: {app.kubernetes.io/name: almandine-cluster}
spec:
  serviceName: almandine-cluster-nodes
  replicas: 6
  # Start all pods at once: after a full outage, no node becomes ready until there is a quorum.
  podManagementPolicy: Parallel
  # Gives a restarted replica time to get back in sync before the next pod is replaced.
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: almandine-cluster}
  template:
    metadata:
      labels: {app.kubernetes.io/name: almandine-cluster}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Time for the switchover and the final flush to disk after SIGTERM.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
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
          # Build this image from deploy/Containerfile and push it to your registry.
          image: almandine:latest
          imagePullPolicy: IfNotPresent
          args:
            - --cluster-enabled
            - "yes"
            - --cluster-primaries
            - "3"
            - --cluster-replicas
            - "1"
            - --cluster-seeds
            - almandine-cluster-0.almandine-cluster-nodes:6379
            - almandine-cluster-1.almandine-cluster-nodes:6379
            - almandine-cluster-2.almandine-cluster-nodes:6379
            - almandine-cluster-3.almandine-cluster-nodes:6379
            - almandine-cluster-4.almandine-cluster-nodes:6379
            - almandine-cluster-5.almandine-cluster-nodes:6379
            - --appendonly
            - "yes"
            # The AOF holds all data, so disable RDB snapshots, including the one at shutdown.
            - --save
            - ""
            - --ack-mode
            - durable
            - --http-port
            - "9121"
            - --http-bind
            - "*"
          env:
            - name: ALMANDINE_REQUIREPASS
              valueFrom: {secretKeyRef: {name: almandine-cluster, key: password}}
            - name: ALMANDINE_MASTERAUTH
              valueFrom: {secretKeyRef: {name: almandine-cluster, key: password}}
            - name: ALMANDINE_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: almandine-cluster, key: cluster-secret}}
            # maxmemory is the memory request below; the headroom up to the limit is for buffers and full resyncs.
            - name: ALMANDINE_MAXMEMORY
              valueFrom: {resourceFieldRef: {containerName: almandine, resource: requests.memory}}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: nodes, containerPort: 16379}
            - {name: http, containerPort: 9121}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # Keep serving until the pod has been removed from the Service endpoints.
            preStop: {sleep: {seconds: 3}}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1536Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
