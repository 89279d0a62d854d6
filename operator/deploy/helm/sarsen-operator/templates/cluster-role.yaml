# Printed by `cargo xtask manifests`.
{{- $name := include "sarsen-operator.fullname" . }}
{{- $account := include "sarsen-operator.serviceAccountName" . }}
{{- $image := include "sarsen-operator.image" . }}
{{- $pullPolicy := include "sarsen-operator.pullPolicy" . }}
{{- $labels := include "sarsen-operator.labels" . | fromYaml }}
{{- if and .Values.clusterRole (ne (toString (.Values.rbac).create) "false") }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    {{- with $labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: "{{ $name }}-{{ .Release.Namespace }}"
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
    {{- with $labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: "{{ $name }}-{{ .Release.Namespace }}"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: "{{ $name }}-{{ .Release.Namespace }}"
subjects:
- kind: ServiceAccount
  name: "{{ $account }}"
  namespace: "{{ .Release.Namespace }}"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    {{- with $labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
    rbac.authorization.k8s.io/aggregate-to-view: "true"
  name: "{{ $name }}-{{ .Release.Namespace }}:view"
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
    {{- with $labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
  name: "{{ $name }}-{{ .Release.Namespace }}:edit"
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
{{- end }}
