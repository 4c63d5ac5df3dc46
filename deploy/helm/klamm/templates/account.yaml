{{- $name := include "klamm.name" . }}
# The pods create the objects that the role names, so that these outlive an uninstall, as the volumes do. The container of
# the node has no token for this account.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "klamm.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{- include "klamm.texts" (list "serviceAccount.annotations" .) | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "klamm.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames:
      - {{ $name }}-formed
    verbs: [get, create, patch]
  {{- if not .Values.certificates.secretName }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - {{ $name }}-authority
    verbs: [get, create, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "klamm.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-nodes
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-nodes
    namespace: {{ .Release.Namespace | quote }}
