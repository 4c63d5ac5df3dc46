{{- $name := include "klamm.name" . }}
# The settings of each node, by the name of its pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-settings
  labels: {{- include "klamm.labels" . | nindent 4 }}
data:
  {{- $controllers := int (include "klamm.controllers" .) }}
  {{- $settings := include "klamm.settings" . | fromYaml }}
  {{- if and .Values.external.type (ne (len .Values.external.addresses) (int .Values.nodes)) }}
  {{- fail "external.addresses must have one host:port for each node" }}
  {{- end }}
  {{- range $node := until (int .Values.nodes) }}
  {{- $pod := printf "%s-%d" $name $node }}
  {{- $inside := printf "%s.%s-nodes.%s.svc" $pod $name $.Release.Namespace }}
  {{- $votes := lt $node $controllers }}
  {{ $pod }}: |
    node.id={{ $node }}
    process.roles=broker{{ if $votes }},controller{{ end }}
    listeners=KAFKA://0.0.0.0:9092,GRPC://0.0.0.0:9192,NODES://0.0.0.0:9392
      {{- if $votes }},CONTROLLER://0.0.0.0:9292{{ end }}
      {{- if $.Values.external.type }},EXTERNAL://0.0.0.0:9094{{ end }}
      {{- if include "klamm.hasExternalGrpc" $ }},GRPC_EXTERNAL://0.0.0.0:9194{{ end }}
    advertised.listeners=KAFKA://{{ $inside }}:9092,GRPC://{{ $inside }}:9192,NODES://{{ $pod }}.{{ $name }}-nodes:9392
      {{- if $.Values.external.type }},EXTERNAL://{{ index $.Values.external.addresses $node }}{{ end }}
      {{- if include "klamm.hasExternalGrpc" $ }},GRPC_EXTERNAL://{{ include "klamm.grpcAddress" (index $.Values.external.addresses $node) }}{{ end }}
    {{- range $key, $value := $settings }}
    {{ $key }}={{ $value }}
    {{- end }}
  {{- end }}
