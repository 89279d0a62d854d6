# Printed by `cargo xtask manifests`.
{{- $name := include "sarsen-operator.fullname" . }}
{{- $account := include "sarsen-operator.serviceAccountName" . }}
{{- $image := include "sarsen-operator.image" . }}
{{- $pullPolicy := include "sarsen-operator.pullPolicy" . }}
{{- $labels := include "sarsen-operator.labels" . | fromYaml }}
{{- if (ne (toString (.Values.serviceAccount).create) "false") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- with get (default (dict) .Values.serviceAccount) "annotations" }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  labels:
    {{- with $labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: "{{ $account }}"
  namespace: "{{ .Release.Namespace }}"
{{- end }}
