{{- $name := include "almandine.name" . -}}
apiVersion: v1
kind: Service
metadata: {{- include "almandine.metadata" (list . "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can be ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: redis, port: 6379}
    {{- if ne .Values.mode "standalone" }}
    - {name: nodes, port: 16379}
    {{- end }}
    - {name: http-metrics, port: 9121}
---
# Routes to any ready node.
apiVersion: v1
kind: Service
metadata: {{- include "almandine.metadata" (list . "") | nindent 2 }}
spec:
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: redis, port: 6379}
    {{- if eq .Values.mode "group" }}
    - {name: sentinel, port: 26379}
    {{- end }}
{{- if include "almandine.hasEndpoint" . }}
---
# Routes to any ready node, which forwards the requests to the primaries.
apiVersion: v1
kind: Service
metadata:
  {{- include "almandine.metadata" (list . "-endpoint") | nindent 2 }}
  {{- with .Values.endpoint.serviceAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.endpoint.serviceType | default "ClusterIP" }}
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: redis, port: 6379, targetPort: 6380}
{{- end }}
