{{- if .Values.serviceMonitor }}
# For the Prometheus operator. The labels are those by which dashboards for Kafka choose a cluster and its pods: Strimzi's by
# strimzi_io_cluster and kubernetes_pod_name, Grafana's by kafka_cluster and instance.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "klamm.name" . | quote }}
  labels: {{- include "klamm.serviceMonitorLabels" (list (include "klamm.labels" .) .Values) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "klamm.selector" . | nindent 6 }}
  endpoints:
    - port: http # only the service with a name for each pod has it
      {{- with include "klamm.metricsSecret" . }}
      authorization:
        credentials:
          name: {{ quote . }}
          key: token
      {{- end }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: kubernetes_pod_name
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
        - targetLabel: job # the sample alerts find dead nodes by it
          replacement: kafka
        - targetLabel: strimzi_io_cluster
          replacement: {{ .Release.Name | quote }}
        - targetLabel: kafka_cluster
          replacement: {{ .Release.Name | quote }}
{{- end }}
