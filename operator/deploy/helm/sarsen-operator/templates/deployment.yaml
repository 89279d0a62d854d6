# Printed by `cargo xtask manifests`.
{{- $name := include "sarsen-operator.fullname" . }}
{{- $account := include "sarsen-operator.serviceAccountName" . }}
{{- $image := include "sarsen-operator.image" . }}
{{- $pullPolicy := include "sarsen-operator.pullPolicy" . }}
{{- $labels := include "sarsen-operator.labels" . | fromYaml }}
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    {{- with $labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/component: operator
    app.kubernetes.io/name: sarsen-operator
  name: "{{ $name }}"
  namespace: "{{ .Release.Namespace }}"
spec:
  {{- with default 1 .Values.replicaCount }}
  replicas: {{ . }}
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/component: operator
      app.kubernetes.io/name: sarsen-operator
  template:
    metadata:
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      labels:
        {{- with merge (dict) (default (dict) .Values.podLabels) $labels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        app.kubernetes.io/component: operator
        app.kubernetes.io/name: sarsen-operator
    spec:
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
      - args:
        - run
        - --listen
        - "[::]:8080"
        - --log-level
        - "{{ .Values.logLevel }}"
        env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        image: "{{ $image }}"
        imagePullPolicy: "{{ $pullPolicy }}"
        livenessProbe:
          httpGet:
            path: /healthz
            port: http
          periodSeconds: 10
          timeoutSeconds: 5
        name: operator
        ports:
        - containerPort: 8080
          name: http
          protocol: TCP
        readinessProbe:
          httpGet:
            path: /readyz
            port: http
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          {{- with merge (ternary (dict "memory" .Values.resources.memoryMax) (dict) (hasKey .Values.resources "memoryMax")) (default (dict) .Values.resources.limits) }}
          limits:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with merge (pick .Values.resources "cpu" "memory") (default (dict) .Values.resources.requests) }}
          requests:
            {{- toYaml . | nindent 12 }}
          {{- end }}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      securityContext:
        {{- with include "sarsen-operator.userIds" . | fromYaml }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: "{{ $account }}"
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
        tolerationSeconds: 30
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
        tolerationSeconds: 30
      {{- with .Values.tolerations }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
