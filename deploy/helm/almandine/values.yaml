# See docs/guides/kubernetes.md.

# standalone: one node. group: a primary and its replicas. cluster: several shards. Fixed after installation.
mode: group

group:
  # Replicas in addition to the primary: 2 to 4.
  replicas: 2
  # The name that Sentinel clients query. Fixed after installation.
  name: mymaster

cluster:
  shards: 3
  # Replicas per shard. If unset, an upgrade keeps the number and a new release gets 2. Set it with `helm template` and
  # Argo CD, which cannot see an existing release.
  # replicas: 2
  # Empty nodes, which replace dead replicas and those in the wrong zone.
  spares: 0
  # The number of databases. It cannot be lowered.
  databases: 1
  # The databases that live on one shard, such as [1, 2]. Each must be empty when it is added here.
  wholeDatabases: []

image:
  # Build the image from deploy/Containerfile and push it to your registry.
  repository: almandine
  # If empty, the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Server parameters, such as `maxmemory-policy: allkeys-lru`. A list gives a parameter several arguments. They override
# the chart's save "" and appendonly yes. `appendonly: false` makes a new release a cache.
# Single databases get their settings with `database-maxmemory-policy: [1, noeviction]` and `database-maxmemory: [2, 1gb]`.
config: {}

auth:
  # If empty, the chart generates a Secret and keeps it across upgrades and rollbacks.
  # Required with `helm template`, `helm install --no-hooks` and Argo CD.
  existingSecret: ""
  passwordKey: password
  clusterSecretKey: cluster-secret
  # The key of a password that opens only the metrics. If empty, a generated Secret gets one for the ServiceMonitor;
  # with existingSecret, the ServiceMonitor then scrapes as the default user.
  metricsPasswordKey: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. If set, clients, replication and the bus use only TLS.
  existingSecret: ""
  requireClientCertificates: false
  # With existingSecret, the console, the metrics and the probes use HTTPS. false sends their logins in clear.
  http: true

# Each node's availability-zone. none; host: the name of its Kubernetes node; zone: the pod's
# topology.kubernetes.io/zone label; region: that too, and its region from the label topology.kubernetes.io/region.
# Except with none, the scheduler must also spread the pods evenly over the hosts, zones or regions.
failureDomain: none

# maxmemory is the memory request, but at most two thirds of the limit, and 200 MiB below it, down to 16 MiB.
# The rest is for buffers and full resyncs.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1536Mi}

# Fixed after installation.
persistence:
  size: 10Gi
  # If empty, the default class.
  storageClass: ""

# A scratch volume per pod for values that do not fit into memory. It is deleted with the pod.
tier:
  # Such as 200Gi; values can fill two thirds of it. If empty, there is no tier.
  size: ""
  # A class of local SSDs. If empty, the default class.
  storageClass: ""

# How long a deleted pod keeps serving while the deployment is not healthy.
stopWaitSeconds: 120

# A Service on which a group or a cluster looks like one server, and whose clients stay connected through a failover.
endpoint:
  enabled: true
  serviceType: ClusterIP
  serviceAnnotations: {}

# HAProxy in front of a group's primary. Turn it off if all clients use the endpoint or Sentinel.
proxy:
  enabled: true
  replicas: 2
  image: docker.io/library/haproxy:lts
  serviceType: ClusterIP
  serviceAnnotations: {}
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 256Mi}

# For clients of a cluster that are outside Kubernetes: a Service per pod, whose address that pod announces.
external:
  serviceType: LoadBalancer
  # By ordinal, such as {ipv4: 203.0.113.10, ipv6: "2001:db8::10", port: 6379, annotations: {}}. The annotations must
  # make your load balancer use that address. With NodePort, give the address of a host and a distinct port.
  addresses: []

# The link to another site; see docs/guides/standby.md. Both sites need the credentials of the other one.
standby:
  # Addresses (host:port) of the deployment that a new release follows. Only `helm install` reads this and sentinelName,
  # so an upgrade never undoes a switch or a promotion.
  from: []
  # If set, `from` lists Sentinels that monitor a primary of this name.
  sentinelName: ""
  # The user at the other site. If empty, the default user.
  user: ""
  # A Secret with that user's password. If empty, no password is sent.
  existingSecret: ""
  passwordKey: password
  # Its key with the password of the Sentinels, if they have one.
  sentinelPasswordKey: ""
  tls:
    # Connect with TLS. Implied by existingSecret, and by tls.existingSecret unless config has "standby-tls: false".
    enabled: false
    # A Secret with the other site's ca.crt. If empty, the CAs of the image are trusted.
    existingSecret: ""
    # Present the tls.crt and tls.key of that Secret.
    clientCertificate: false

backup:
  # An s3://, gs:// or az:// URL that only this release uses. If empty, there are no backups.
  destination: ""
  # In UTC.
  schedule: "0 3 * * *"
  keepFor: 14d
  # Replaces the CronJob with a Deployment that records all writes, and takes a backup at the interval `every`.
  follow: false
  every: 24h
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID, AWS_REGION and AWS_ENDPOINT_URL.
  existingSecret: ""
  # For workload identity.
  serviceAccountName: ""
  podLabels: {}
  podAnnotations: {}
  # In the syntax of a pod: for example, a file with credentials, or the CA of a private S3 server.
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The Jobs that check a change, and scale a group or a cluster.
hooks:
  # Check the parameters and maxmemory before any pod stops.
  check: true
  # The limit for each step. Helm's --timeout applies too.
  timeoutSeconds: 3600
  podAnnotations: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # With TLS, the name that Prometheus expects in the certificate. If empty, NAME.NAMESPACE.svc.
  serverName: ""
  labels: {}

# The name of the StatefulSet, and the prefix of all other names. By default it is derived from the release's name.
fullnameOverride: ""

# For the server pods.
podLabels: {}
podAnnotations: {}
# Replaces the default, which prefers one pod per host.
affinity: {}
# More volumes and their mounts, in the syntax of a pod: for example, a Secret with an ACL file.
extraVolumes: []
extraVolumeMounts: []

# For all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
# true, false or auto. On OpenShift, the IDs below are left out unless you change them, so that it can assign its own.
openShift: auto
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
