{{- include "almandine.check" . -}}
{{- $name := include "almandine.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "almandine.metadata" (list . "") | nindent 2 }}
  annotations:
    almandine/fixed-values: {{ include "almandine.fixedValues" . }}
    almandine/pod-checksum: {{ include "almandine.pod" . | sha256sum | quote }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ include "almandine.podCount" . }}
  # Start all pods at once: after a full outage, no node becomes ready until there is a quorum.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template: {{- include "almandine.pod" . | nindent 4 }}
  volumeClaimTemplates:
    # The API server adds the type, and Argo CD would report it as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ quote .Values.persistence.size }}}}
{{- if ne .Values.mode "standalone" }}
---
# Host drains evict at most one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "almandine.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
---
# The size at which a new cluster forms. It is outside the pod template, so that a change restarts no pod.
# Its presence tells the hooks that the release is installed.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "almandine.metadata" (list . "-layout") | nindent 2 }}
data:
  shards: {{ eq .Values.mode "cluster" | ternary .Values.cluster.shards 1 | quote }}
  replicas: {{ include "almandine.replicas" . | quote }}
{{- end }}
