{{- $name := include "klamm.name" . }}
{{- $ownSecret := .Values.certificates.secretName }}
{{- if gt (int .Values.nodes) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "klamm.selector" . | nindent 6 }}
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.nodes }}
  # All at once, because a controller needs the others to become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "klamm.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "klamm.selector" . | nindent 8 }}
      annotations:
        # The nodes restart, one after the other, when their settings change.
        klamm/settings: {{ printf "%s %v" (include "klamm.settings" .) .Values.external | sha256sum | trunc 16 | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- if not $ownSecret }}
      serviceAccountName: {{ $name }}-nodes
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A node hands its partitions over before it ends.
      terminationGracePeriodSeconds: 90
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- if not .Values.allowSharedMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "klamm.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "klamm.selector" . | nindent 14 }}
      {{- if not $ownSecret }}
      initContainers:
        # Makes the key and the certificate of this pod. Only this container can ask for the authority.
        - name: certificate
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python, -m, klamm.deploy.image.certificates, pod]
          args:
            - --cluster={{ $name }}
            - --controllers={{ until (int (include "klamm.controllers" .)) | join "," }}
            - --workers={{ get .Values.settings "num.workers" | default 1 }}
            - --folder=/etc/kafka/node
            - --secret={{ $name }}-authority
            - --service={{ $name }}-nodes
            {{- if .Values.external.type }}
            {{- range $node, $address := .Values.external.addresses }}
            - --also={{ $node }}@{{ regexReplaceAll ":[0-9]+$" $address "" }}
            {{- end }}
            {{- end }}
            - $(POD_NAME)
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          {{- include "klamm.containerLimits" . | nindent 10 }}
          volumeMounts:
            - name: certificate
              mountPath: /etc/kafka/node
            - name: account
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      {{- end }}
      containers:
        - name: klamm
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The replicas of a partition are spread over zones. Kubernetes 1.35 and newer give pods the label of their zone.
            - name: KAFKA_BROKER_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: KLAMM_NEW_QUORUM
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-quorum
                  key: new
            - name: CLUSTER_ID
              value: {{ .Values.clusterId | quote }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: kafka
              containerPort: 9092
            {{- if .Values.external.type }}
            - name: external
              containerPort: 9094
            {{- end }}
            - name: grpc
              containerPort: 9192
            {{- if include "klamm.hasExternalGrpc" $ }}
            - name: grpc-external
              containerPort: 9194
            {{- end }}
            - name: controller
              containerPort: 9292
            - name: nodes
              containerPort: 9392
            - name: http
              containerPort: 9404
          # None of the probes that end a pod ask for the state of the cluster: one lost quorum would restart everything.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            failureThreshold: 360 # an hour: after a crash, a node first checks its logs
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
          {{- include "klamm.containerLimits" . | nindent 10 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/kafka/data
            - name: settings
              mountPath: /mnt/shared/config/server.properties
              subPathExpr: $(POD_NAME)
            {{- if $ownSecret }}
            # Two files of the secret, and not the keys of the other pods.
            - name: certificate
              mountPath: /etc/kafka/node/node.pem
              subPathExpr: $(POD_NAME).pem
            - name: certificate
              mountPath: /etc/kafka/node/ca.pem
              subPath: ca.pem
            {{- else }}
            - name: certificate
              mountPath: /etc/kafka/node
              readOnly: true
            {{- end }}
            {{- if .Values.extraSecretName }}
            - name: secrets
              mountPath: /etc/kafka/secrets
            {{- end }}
      volumes:
        - name: settings
          configMap:
            name: {{ $name }}-settings
        {{- with .Values.extraSecretName }}
        - name: secrets
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
        {{- if $ownSecret }}
        - name: certificate
          secret:
            secretName: {{ $ownSecret }}
            defaultMode: 0440
        {{- else }}
        - name: certificate
          emptyDir:
            medium: Memory
        - name: account
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  expirationSeconds: 600
              - configMap:
                  name: kube-root-ca.crt
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef:
                        fieldPath: metadata.namespace
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
