{{- if not .Values.auth.existingSecret -}}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "almandine.name" .) -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "almandine.metadata" (list . "") | nindent 2 }}
  # Outlives the release, as the volumes do.
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- range list .Values.auth.passwordKey .Values.auth.clusterSecretKey (include "almandine.metricsPasswordKey" .) | compact | uniq }}
  {{ quote . }}: {{ dig "data" . (randAlphaNum 32 | b64enc) $live | quote }}
  {{- end }}
{{- end }}
