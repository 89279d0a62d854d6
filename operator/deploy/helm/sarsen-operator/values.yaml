# The operator's image.
image: sarsen-operator:0.1.0
# Always, IfNotPresent or Never.
imagePullPolicy: IfNotPresent
# Secrets for pulling the image, such as [{name: registry}].
imagePullSecrets: []
# error, warn, info, debug or trace.
logLevel: info

# Creates a read-only ClusterRole for Nodes and volumes, which is needed to replace lost machines automatically.
clusterRole: true

serviceAccount:
  annotations: {}

# The operator's pod. Labels and annotations must be strings: `--set-string podAnnotations.x=true`.
podAnnotations: {}
podLabels: {}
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
