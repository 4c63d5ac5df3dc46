{{- $name := include "klamm.name" . }}
{{- $ownSecret := .Values.certificates.secretName }}
{{- $isSecure := (.Values.security).adminSecretName }}
{{- include "klamm.refuseFewerNodes" . }}
{{- include "klamm.refuseOtherStorage" . }}
{{- include "klamm.refuseInsecure" . }}
{{- if gt (int .Values.nodes) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name | quote }}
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
  name: {{ $name | quote }}
  labels: {{- include "klamm.labels" . | nindent 4 }}
  annotations:
    # The next upgrade compares this, because Kubernetes rewrites a size such as 1024Gi in the volume template.
    klamm/storage-size: {{ .Values.storage.size | quote }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.nodes }}
  # All at once, because a controller needs the others to become ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "klamm.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "klamm.selector" . | nindent 8 }}
        {{- if not .Values.allowSharedMachines }}
        # Only pods with this label avoid each other, so old pods do not keep out new ones that may share a machine.
        klamm/own-machine: "true"
        {{- end }}
        {{- if .Values.podLabels }}{{ include "klamm.podLabels" . | nindent 8 }}{{ end }}
      annotations:
        kubectl.kubernetes.io/default-container: klamm
        # The nodes restart, one after the other, when their settings change.
        klamm/settings: {{ printf "%s %v" (include "klamm.settings" .) (omit .Values.external "annotations") | sha256sum | trunc 16 | quote }}
        {{- with (.Values.serviceAccount).annotations }}
        # A pod gets its workload identity only when it is created.
        klamm/account: {{ toYaml . | sha256sum | trunc 16 | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}{{ include "klamm.texts" (list "podAnnotations" .) | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}-nodes
      automountServiceAccountToken: false
      enableServiceLinks: false
      # After the preStop hook, a node has at least 90 seconds to hand its partitions over.
      terminationGracePeriodSeconds: 300
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- include "klamm.texts" (list "nodeSelector" .) | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- if not .Values.allowSharedMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "klamm.selector" . | nindent 18 }}
                  klamm/own-machine: "true"
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "klamm.selector" . | nindent 14 }}
      initContainers:
        # Gives the node its key and certificate. The node sees neither the authority's key nor those of other pods.
        - name: certificate
          {{- include "klamm.image" . | nindent 10 }}
          command: [python, -m, klamm.deploy.image.certificates]
          args:
            {{- if $ownSecret }}
            - copy
            - /etc/kafka/secrets
            - /etc/kafka/node
            {{- else }}
            - pod
            - --cluster={{ $name }}
            - --controllers={{ until (int (include "klamm.controllers" .)) | join "," }}
            - --workers={{ get .Values.settings "num.workers" | default 1 }}
            - --folder=/etc/kafka/node
            - --secret={{ $name }}-authority
            - --service={{ $name }}-nodes
            - --bootstrap-service={{ $name }}
            - {{ printf "--domain=%v" .Values.clusterDomain | quote }}
            {{- if .Values.external.type }}
            {{- range $node, $address := .Values.external.addresses }}
            - {{ printf "--also=%d@%s" $node (regexReplaceAll ":[0-9]+$" $address "") | quote }}
            {{- end }}
            {{- end }}
            {{- end }}
            - $(POD_NAME)
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          {{- include "klamm.containerLimits" .Values.resources | nindent 10 }}
          volumeMounts:
            - name: certificate
              mountPath: /etc/kafka/node
            {{- if $ownSecret }}
            - name: all-certificates
              mountPath: /etc/kafka/secrets
              readOnly: true
            {{- else }}
            - name: account
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
            {{- end }}
      containers:
        - name: klamm
          {{- include "klamm.image" . | nindent 10 }}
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
            - name: KLAMM_SIDECAR
              value: /run/sidecar/socket
            - name: CLUSTER_ID
              value: {{ .Values.clusterId | quote }}
            {{- if $isSecure }}
            # Only the first start of a cluster creates this user.
            - name: KLAMM_ADD_SCRAM
              value: SCRAM-SHA-512=[name=admin,password-file=/etc/kafka/admin/password]
            # These two are for `kubectl exec POD -- klamm`. The node's certificate is not valid for localhost.
            - name: KLAMM_BOOTSTRAP_SERVERS
              value: $(POD_NAME).{{ $name }}-nodes.{{ .Release.Namespace }}.svc:9192
            - name: KLAMM_CLIENT_CONFIG
              value: /etc/kafka/admin/client.properties
            {{- end }}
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
          # An upgrade ignores the disruption budget, so the node keeps serving while another one is away.
          lifecycle:
            preStop:
              exec:
                command: [python, -m, klamm.deploy.image.before_stop, "210"]
          # None of the probes that end a pod ask for the state of the cluster: one lost quorum would restart everything.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 1800 # an hour: after a crash, a node first checks its logs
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
          {{- include "klamm.containerLimits" .Values.resources | nindent 10 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/kafka/data
            - name: sidecar
              mountPath: /run/sidecar
              readOnly: true
            - name: settings
              mountPath: /mnt/shared/config/server.properties
              subPathExpr: $(POD_NAME)
            - name: certificate
              mountPath: /etc/kafka/node
              readOnly: true
            {{- if $isSecure }}
            - name: admin
              mountPath: /etc/kafka/admin
              readOnly: true
            {{- end }}
            {{- if include "klamm.metricsSecret" . }}
            - name: metrics
              mountPath: /etc/kafka/metrics
              readOnly: true
            {{- end }}
            {{- if .Values.extraSecretName }}
            - name: secrets
              mountPath: /etc/kafka/secrets
            {{- end }}
        # Records that the cluster has formed, and passes renewed certificates on to the node.
        - name: sidecar
          {{- include "klamm.image" . | nindent 10 }}
          command: [python, -m, klamm.deploy.image.sidecar]
          args:
            - --socket=/run/sidecar/socket
            - --config-map={{ $name }}-formed
            - --controller-count={{ include "klamm.controllers" . }}
            {{- if $ownSecret }}
            - --copy
            - /etc/kafka/secrets
            - /etc/kafka/node
            {{- end }}
            - $(POD_NAME)
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          {{- include "klamm.containerLimits" .Values.smallResources | nindent 10 }}
          volumeMounts:
            - name: sidecar
              mountPath: /run/sidecar
            - name: account
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
            {{- if $ownSecret }}
            - name: all-certificates
              mountPath: /etc/kafka/secrets
              readOnly: true
            - name: certificate
              mountPath: /etc/kafka/node
            {{- end }}
      volumes:
        - name: sidecar
          emptyDir:
            medium: Memory
        - name: settings
          configMap:
            name: {{ $name }}-settings
        {{- if $isSecure }}{{ include "klamm.adminVolume" . | nindent 8 }}{{ end }}
        {{- with include "klamm.metricsSecret" . }}
        - name: metrics
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.extraSecretName }}
        - name: secrets
          secret:
            secretName: {{ include "klamm.text" (list "extraSecretName" .) }}
            defaultMode: 0440
        {{- end }}
        {{- if $ownSecret }}
        - name: all-certificates
          secret:
            secretName: {{ include "klamm.text" (list "certificates.secretName" $ownSecret) }}
            defaultMode: 0440
        {{- end }}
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
  volumeClaimTemplates:
    # Kubernetes would add the version and the kind, and Argo CD would report that as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ include "klamm.text" (list "storage.className" .) }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
