{{- if .Values.registry.enabled }}
{{- $cluster := include "klamm.name" . }}
{{- $name := printf "%s-registry" $cluster }}
{{- $secret := .Values.registry.secretName }}
{{- $isSecure := (.Values.security).adminSecretName }}
{{- $protocol := include "klamm.grpcProtocol" . }}
{{- if and (ne $protocol "PLAINTEXT") (not $secret) }}
{{- fail (printf "the listener GRPC has %s, so the registry needs a certificate and a login: set registry.secretName" $protocol) }}
{{- end }}
{{- $servers := list }}
{{- range $node := until (int (min 3 (int .Values.nodes))) }}
{{- $servers = append $servers (printf "GRPC://%s-%d.%s-nodes.%s.svc:9192" $cluster $node $cluster $.Release.Namespace) }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name | quote }}
  labels: {{- include "klamm.registryLabels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.registry.replicas }}
  selector:
    matchLabels: {{- include "klamm.registrySelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "klamm.registrySelector" . | nindent 8 }}
        {{- if .Values.podLabels }}{{ include "klamm.podLabels" . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- include "klamm.texts" (list "podAnnotations" .) | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- include "klamm.texts" (list "nodeSelector" .) | nindent 8 }}
      {{- end }}
      {{- range $key := list "imagePullSecrets" "tolerations" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "klamm.registrySelector" . | nindent 14 }}
      containers:
        - name: registry
          {{- include "klamm.image" . | nindent 10 }}
          env:
            - name: SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS
              value: {{ join "," $servers }}
            - name: SCHEMA_REGISTRY_KAFKASTORE_SECURITY_PROTOCOL
              value: {{ $protocol }}
            - name: SCHEMA_REGISTRY_KAFKASTORE_TOPIC_REPLICATION_FACTOR
              value: {{ len $servers | quote }}
            - name: SCHEMA_REGISTRY_HOST_NAME
              value: {{ prepend .Values.registry.hostNames (printf "%s.%s" $name .Release.Namespace) | join "," | quote }}
            {{- if $secret }}
            - name: SCHEMA_REGISTRY_LISTENERS
              value: https://0.0.0.0:8081
            - name: SCHEMA_REGISTRY_SSL_KEYSTORE_LOCATION
              value: /etc/kafka/secrets/registry.pem
            {{- end }}
            {{- if hasSuffix "SSL" $protocol }}
            - name: SCHEMA_REGISTRY_KAFKASTORE_SSL_CAFILE
              value: /etc/kafka/{{ if $isSecure }}node{{ else }}secrets{{ end }}/ca.pem
            {{- end }}
            {{- if eq $protocol "SSL" }}
            # The brokers know the registry by its certificate, and so it knows its clients by theirs.
            - name: SCHEMA_REGISTRY_KAFKASTORE_SSL_CERTFILE
              value: /etc/kafka/secrets/registry.pem
            - name: SCHEMA_REGISTRY_SSL_TRUSTSTORE_LOCATION
              value: /etc/kafka/secrets/ca.pem
            - name: SCHEMA_REGISTRY_SSL_CLIENT_AUTH
              value: requested
            {{- end }}
            {{- if hasPrefix "SASL" $protocol }}
            {{- range $key := list "username" "password" }}
            - name: SCHEMA_REGISTRY_KAFKASTORE_SASL_PLAIN_{{ upper $key }}
              valueFrom:
                secretKeyRef:
                  name: {{ quote $secret }}
                  key: {{ $key }}
            {{- end }}
            {{- end }}
            {{- with .Values.registry.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: registry
              containerPort: 8081
            - name: http
              containerPort: 9404
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          {{- include "klamm.containerLimits" .Values.registry.resources | nindent 10 }}
      {{- if $secret }}
          volumeMounts:
            - name: secrets
              mountPath: /etc/kafka/secrets
            {{- if $isSecure }}
            - name: authority
              mountPath: /etc/kafka/node
            {{- end }}
      volumes:
        {{- if $isSecure }}{{ include "klamm.authorityVolume" . | nindent 8 }}{{ end }}
        - name: secrets
          secret:
            secretName: {{ include "klamm.text" (list "registry.secretName" $secret) }}
            defaultMode: 0440
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  labels: {{- include "klamm.registryLabels" . | nindent 4 }}
spec:
  selector: {{- include "klamm.registrySelector" . | nindent 4 }}
  ports:
    - name: registry
      port: 8081
    - name: http
      port: 9404
{{- if gt (int .Values.registry.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name | quote }}
  labels: {{- include "klamm.registryLabels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "klamm.registrySelector" . | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name | quote }}
  labels: {{- include "klamm.registryLabels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "klamm.registrySelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 8081
    {{- with .Values.monitoringFrom }}
    - ports:
        - port: 9404
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
{{- if .Values.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name | quote }}
  labels: {{- include "klamm.serviceMonitorLabels" (list (include "klamm.registryLabels" .) .Values) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "klamm.registrySelector" . | nindent 6 }}
  endpoints:
    - port: http
{{- end }}
{{- end }}
