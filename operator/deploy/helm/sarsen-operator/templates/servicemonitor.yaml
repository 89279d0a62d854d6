{{- $monitor := (.Values.metrics).serviceMonitor }}
{{- if ($monitor).enabled }}
{{- $selector := dict "app.kubernetes.io/name" "sarsen-operator" "app.kubernetes.io/component" "operator" }}
{{- $labels := include "sarsen-operator.labels" . | fromYaml }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "sarsen-operator.fullname" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge (dict) $selector (default (dict) $monitor.labels) $labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  endpoints:
  - port: metrics
    # The operator's metrics have their own label `namespace`.
    honorLabels: true
    {{- with $monitor.interval }}
    interval: {{ quote . }}
    {{- end }}
{{- end }}
