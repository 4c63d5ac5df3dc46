{{- $name := include "klamm.name" . }}
{{- $status := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" dict }}
{{- if and $status.replicas (not $status.readyReplicas) }}
# If no pod is ready, a rolling upgrade cannot correct the cause: Kubernetes replaces the last pod and waits for it, but
# that pod needs the others. This empty hook has the name of the nodes' stateful set, so Helm deletes that set with its
# pods, and the upgrade creates it again. The volumes stay. Unlike a job, this needs no permissions and no working image.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  serviceName: {{ $name }}-nodes
  replicas: 0
  selector:
    matchLabels: {{- include "klamm.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "klamm.selector" . | nindent 8 }}
    spec:
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: unused
          {{- include "klamm.image" . | nindent 10 }}
          {{- include "klamm.containerLimits" .Values.smallResources | nindent 10 }}
{{- end }}
