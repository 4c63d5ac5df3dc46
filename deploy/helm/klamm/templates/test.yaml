{{- $name := include "klamm.name" . }}
{{- $secret := .Values.testSecretName }}
{{- $isSecure := (.Values.security).adminSecretName }}
# `helm test` writes a record to a temporary topic and reads it back, through the address that clients use.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels:
    app.kubernetes.io/name: klamm-test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 240
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- include "klamm.texts" (list "nodeSelector" .) | nindent 4 }}
  {{- end }}
  {{- range $key := list "imagePullSecrets" "tolerations" }}
  {{- with get $.Values $key }}
  {{ $key }}: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  securityContext: {{- toYaml .Values.podSecurityContext | nindent 4 }}
  containers:
    - name: test
      {{- include "klamm.image" . | nindent 6 }}
      command:
        - sh
        - -ec
        - |
          {{- if and (ne (include "klamm.grpcProtocol" .) "PLAINTEXT") (not $secret) (not $isSecure) }}
          echo "The listener GRPC needs TLS or a login. Set testSecretName, as values.yaml explains."
          exit 1
          {{- else }}
          # After a reinstall, DNS may give out the service's old address for half a minute.
          for attempt in $(seq 12); do
            klamm topics list > /dev/null && break
            sleep 3
          done
          topic="helm-test-$POD_UID"
          klamm topics create "$topic" --partitions 1
          trap 'klamm topics delete "$topic" --yes' EXIT
          echo "$POD_UID" | klamm produce "$topic"
          klamm consume "$topic" --from-beginning --max-messages 1 | grep -F "$POD_UID"
          echo "Wrote a record and read it back."
          {{- end }}
      env:
        - name: POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        - name: KLAMM_BOOTSTRAP_SERVERS
          value: {{ $name }}.{{ .Release.Namespace }}:9192
        {{- if $secret }}
        - name: KLAMM_CLIENT_CONFIG
          value: /etc/kafka/secrets/client.properties
        {{- else if $isSecure }}
        - name: KLAMM_CLIENT_CONFIG
          value: /etc/kafka/admin/client.properties
        {{- end }}
      {{- include "klamm.containerLimits" .Values.smallResources | nindent 6 }}
  {{- if $secret }}
      volumeMounts:
        - name: secrets
          mountPath: /etc/kafka/secrets
  volumes:
    - name: secrets
      secret:
        secretName: {{ include "klamm.text" (list "testSecretName" $secret) }}
        defaultMode: 0440
  {{- else if $isSecure }}
      volumeMounts:
        - name: admin
          mountPath: /etc/kafka/admin
        - name: authority
          mountPath: /etc/kafka/node
  volumes:
    {{- include "klamm.adminVolume" . | nindent 4 }}
    {{- include "klamm.authorityVolume" . | nindent 4 }}
  {{- end }}
