{{- $name := include "klamm.name" . }}
# The address with which clients begin. The nodes then tell them those of the single nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  selector: {{- include "klamm.selector" . | nindent 4 }}
  ports:
    - name: kafka
      port: 9092
    - name: grpc
      port: 9192
---
# A name for each pod. Nodes need one another to become ready, so they have it before.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "klamm.selector" . | nindent 4 }}
  ports:
    - name: kafka
      port: 9092
    - name: grpc
      port: 9192
    - name: controller
      port: 9292
    - name: nodes
      port: 9392
    - name: http
      port: 9404
{{- if .Values.external.type }}
{{- range $node, $address := .Values.external.addresses }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $node }}-external
  labels: {{- include "klamm.labels" $ | nindent 4 }}
  {{- with $.Values.external.annotations }}
  annotations: {{- include "klamm.texts" (list "external.annotations" .) | nindent 4 }}
  {{- end }}
spec:
  type: {{ $.Values.external.type | quote }}
  # Clients must reach this very node, also while it is not ready yet.
  publishNotReadyAddresses: true
  selector:
    {{- include "klamm.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $node }}
  ports:
    - name: kafka
      port: {{ regexFind "[0-9]+$" $address }}
      targetPort: external
      {{- if eq $.Values.external.type "NodePort" }}
      nodePort: {{ regexFind "[0-9]+$" $address }}
      {{- end }}
    {{- if include "klamm.hasExternalGrpc" $ }}
    - name: grpc
      port: {{ include "klamm.grpcPort" $address }}
      targetPort: grpc-external
      {{- if eq $.Values.external.type "NodePort" }}
      nodePort: {{ include "klamm.grpcPort" $address }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
