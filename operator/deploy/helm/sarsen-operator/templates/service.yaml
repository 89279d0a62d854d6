# Printed by `cargo xtask manifests`.
{{- $name := include "sarsen-operator.fullname" . }}
{{- $account := include "sarsen-operator.serviceAccountName" . }}
{{- $image := include "sarsen-operator.image" . }}
{{- $pullPolicy := include "sarsen-operator.pullPolicy" . }}
{{- $labels := include "sarsen-operator.labels" . | fromYaml }}
{{- if (ne (toString ((.Values.metrics).service).enabled) "false") }}
apiVersion: v1
kind: Service
metadata:
  labels:
    {{- with $labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: "{{ $name }}-metrics"
  namespace: "{{ .Release.Namespace }}"
spec:
  ports:
  - name: metrics
    port: 8080
    protocol: TCP
    targetPort: http
  selector:
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
{{- end }}
