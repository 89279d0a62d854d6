# Printed by `cargo xtask manifests`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: sarsen-operator-sarsen
rules:
- apiGroups:
  - ""
  resources:
  - nodes
  - persistentvolumes
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - ""
  resources:
  - nodes
  verbs:
  - patch
- apiGroups:
  - storage.k8s.io
  resources:
  - storageclasses
  - csidrivers
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - ""
  resources:
  - namespaces
  verbs:
  - list
- apiGroups:
  - monitoring.coreos.com
  resources:
  - prometheusrules
  verbs:
  - list
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: sarsen-operator-sarsen
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: sarsen-operator-sarsen
subjects:
- kind: ServiceAccount
  name: sarsen-operator
  namespace: sarsen
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
    rbac.authorization.k8s.io/aggregate-to-view: "true"
  name: sarsen-operator-sarsen:view
rules:
- apiGroups:
  - sarsen.dev
  resources:
  - sarsenclusters
  - sarsennamespaces
  - sarsendrills
  verbs:
  - get
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
  name: sarsen-operator-sarsen:edit
rules:
- apiGroups:
  - sarsen.dev
  resources:
  - sarsenclusters
  - sarsennamespaces
  - sarsendrills
  verbs:
  - create
  - update
  - patch
  - delete
  - deletecollection
