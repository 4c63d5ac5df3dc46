{{- if .Values.networkPolicy }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "klamm.name" . | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "klamm.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 9092
        {{- if .Values.external.type }}
        - port: 9094
        {{- end }}
        - port: 9192
        {{- if include "klamm.hasExternalGrpc" $ }}
        - port: 9194
        {{- end }}
    {{- /* A rule with an empty list would let everybody in. */}}
    {{- with .Values.monitoringFrom }}
    - ports:
        - port: 9404
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    - from:
        - podSelector:
            matchLabels: {{- include "klamm.selector" . | nindent 14 }}
{{- end }}
