# Printed by `cargo xtask manifests`.
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: sarsen-operator
  namespace: sarsen
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: sarsen-operator
  namespace: sarsen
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
  - patch
- apiGroups:
  - sarsen.dev
  resources:
  - sarsenclusters/status
  - sarsennamespaces/status
  - sarsendrills/status
  verbs:
  - patch
- apiGroups:
  - sarsen.dev
  resources:
  - sarsenclusters/finalizers
  verbs:
  - update
- apiGroups:
  - ""
  resources:
  - pods
  - persistentvolumeclaims
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ""
  resources:
  - pods/status
  verbs:
  - patch
- apiGroups:
  - ""
  resources:
  - services
  - configmaps
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ""
  resources:
  - secrets
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - monitoring.coreos.com
  resources:
  - servicemonitors
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - monitoring.coreos.com
  resources:
  - prometheusrules
  verbs:
  - list
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - cert-manager.io
  resources:
  - certificates
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - events.k8s.io
  resources:
  - events
  verbs:
  - create
  - patch
- apiGroups:
  - ""
  resources:
  - events
  verbs:
  - list
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: sarsen-operator
  namespace: sarsen
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: sarsen-operator
subjects:
- kind: ServiceAccount
  name: sarsen-operator
  namespace: sarsen
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: sarsen-operator-leader-election
  namespace: sarsen
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resourceNames:
  - sarsen-operator
  resources:
  - leases
  verbs:
  - get
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: sarsen-operator-leader-election
  namespace: sarsen
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: sarsen-operator-leader-election
subjects:
- kind: ServiceAccount
  name: sarsen-operator
  namespace: sarsen
