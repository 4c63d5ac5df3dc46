{{- if (.Values.security).adminSecretName }}
# With this file, the command `klamm` logs in as admin in the nodes' pods and in that of `helm test`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "klamm.name" . }}-client
  labels: {{- include "klamm.labels" . | nindent 4 }}
data:
  client.properties: |
    security.protocol=SASL_SSL
    sasl.username=admin
    sasl.password.file=/etc/kafka/admin/password
    ssl.ca.location=/etc/kafka/node/ca.pem
{{- end }}
