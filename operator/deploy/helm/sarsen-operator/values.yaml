# Objects are named after the release and the chart. These replace the chart's part of the name, or all of it.
nameOverride: ""
fullnameOverride: ""
# Labels for every object.
commonLabels: {}

# The operator's image. A string such as registry.example/sarsen-operator:0.5.0 works too.
image:
  registry: ""
  repository: sarsen-operator
  # Defaults to the chart's appVersion.
  tag: ""
  # Takes precedence over the tag.
  digest: ""
# Always, IfNotPresent or Never. image.pullPolicy takes precedence.
imagePullPolicy: IfNotPresent
# Secrets for pulling the image, such as [{name: registry}].
imagePullSecrets: []
# error, warn, info, debug or trace.
logLevel: info

# One replica leads, and the others wait.
replicaCount: 1

rbac:
  create: true
# Creates ClusterRoles: access to Nodes and volumes, which is needed to protect machines and to replace lost ones, and
# access to the custom resources for the roles admin, edit and view.
clusterRole: true

serviceAccount:
  create: true
  # Defaults to the name of the Deployment.
  name: ""
  annotations: {}

metrics:
  service:
    enabled: true
  # Needs the Service, and the CRDs of the Prometheus operator.
  serviceMonitor:
    enabled: false
    interval: ""
    labels: {}

# The operator's pod. Labels and annotations must be strings: `--set-string podAnnotations.x=true`.
podAnnotations: {}
podLabels: {}
# runAsUser, runAsGroup and fsGroup. Defaults to user and group 65532, or on OpenShift to the IDs that it assigns.
podSecurityContext: {}
resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

# Scheduling of the operator's pod.
nodeSelector: {}
affinity: {}
# Added to the built-in tolerations, which evict the pod from a failed machine after 30 seconds.
tolerations: []
priorityClassName: ""
