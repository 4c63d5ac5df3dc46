{{- if and (include "klamm.metricsSecret" .) (not .Values.metricsSecretName) }}
{{- $name := include "klamm.metricsSecret" . }}
# The token with which Prometheus reads the metrics of a cluster that checks ACLs. An upgrade keeps it.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
data:
  token: {{ lookup "v1" "Secret" .Release.Namespace $name | dig "data" "token" (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
