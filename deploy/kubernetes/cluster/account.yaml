# The pods create the objects that the role names, so that these outlive an uninstall, as the volumes do. The container of
# the node has no token for this account.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: klamm
  labels:
    app.kubernetes.io/name: klamm
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: klamm
  labels:
    app.kubernetes.io/name: klamm
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [klamm-formed]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [klamm-authority]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: klamm
  labels:
    app.kubernetes.io/name: klamm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: klamm
subjects:
  - kind: ServiceAccount
    name: klamm
