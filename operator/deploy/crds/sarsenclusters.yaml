# Printed by `cargo xtask manifests`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sarsenclusters.sarsen.dev
spec:
  group: sarsen.dev
  names:
    kind: SarsenCluster
    plural: sarsenclusters
    shortNames:
    - sarsen
    singular: sarsencluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Summary of the state
      jsonPath: .status.phase
      name: Phase
      type: string
    - description: Ready and desired instances
      jsonPath: .status.ready
      name: Ready
      type: string
    - description: Fully replicated and total shards
      jsonPath: .status.shards
      name: Shards
      type: string
    - description: Number of replacements in progress
      jsonPath: .status.replacing
      name: Replacing
      type: string
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A replicated Sarsen database, with one group of nodes in each failure domain.
        properties:
          spec:
            description: The desired state of a Sarsen database.
            properties:
              backup:
                description: Regular backups to an object store.
                properties:
                  every:
                    default: 1d
                    description: Interval between backups.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  keep:
                    description: Number of backups to keep. The default is all.
                    maximum: 100000.0
                    minimum: 1.0
                    type: integer
                  location:
                    description: >-
                      s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. The credentials come
                      from `podTemplate.env`.
                    maxLength: 1000
                    pattern: ^(s3|gs|az)://[-._a-zA-Z0-9]+(/[-._a-zA-Z0-9]+)*$
                    type: string
                  mebibytesPerSecond:
                    description: Upload limit for each node, in MiB per second. The default is none.
                    maximum: 100000.0
                    minimum: 1.0
                    type: integer
                required:
                - location
                type: object
              cold:
                description: >-
                  Moves the values of old blocks to an object store. If omitted, the database
                  keeps its setting.
                properties:
                  after:
                    default: 30d
                    description: Age at which blocks go cold. At least 2h.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                    x-kubernetes-validations:
                    - message: cold.after must be at least 2h, such as 30d
                      rule: "self.contains('d') ? self.matches('[1-9][0-9]*d') : duration(self) >= duration('2h')"
                  location:
                    description: >-
                      s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH. The credentials and
                      the key are those of backups.
                    maxLength: 1000
                    pattern: ^(s3|gs|az)://[-._a-zA-Z0-9]+(/[-._a-zA-Z0-9]+)*$
                    type: string
                required:
                - location
                type: object
              config:
                description: >-
                  Database settings, as in its configuration file. Changing them starts a rolling
                  update.
                maxProperties: 64
                type: object
                x-kubernetes-preserve-unknown-fields: true
              disruptionBudget:
                default:
                  enabled: true
                  replaceOnCordon: false
                description: Protection against voluntary disruptions, such as draining a machine.
                properties:
                  enabled:
                    default: true
                    description: >-
                      Creates a PodDisruptionBudget that allows one eviction at a time, and none
                      while the database is not safe. Also keeps autoscalers from removing machines with
                      local volumes.
                    type: boolean
                  replaceOnCordon:
                    default: false
                    description: >-
                      Replaces an instance with a local volume when its machine is cordoned, and
                      allows no eviction before. For clouds that delete drained machines.
                    type: boolean
                type: object
              failurePolicy:
                default:
                  maxAffectedNodesPercent: 30
                  maxConcurrentReplacements: 1
                  mode: Automatic
                  nodeGoneGrace: 1m
                  nodeNotReadyGrace: 15m
                  pendingVolumeGrace: 5m
                  retainLostVolumes: 1d
                  zoneLossGrace: 1h
                description: When an instance counts as lost, and how it is replaced.
                properties:
                  maxAffectedNodesPercent:
                    default: 30
                    description: >-
                      Percentage of unavailable machines above which the operator assumes a network
                      failure and replaces nothing.
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                  maxConcurrentReplacements:
                    default: 1
                    description: >-
                      Maximum number of concurrent replacements in a group. Only one group is
                      repaired at a time.
                    maximum: 10.0
                    minimum: 1.0
                    type: integer
                  mode:
                    default: Automatic
                    description: >-
                      Automatic replaces lost instances after a grace period, Manual only those whose
                      claim has the annotation `sarsen.dev/replace`, and Off none.
                    enum:
                    - Automatic
                    - Manual
                    - "Off"
                    type: string
                  nodeGoneGrace:
                    default: 1m
                    description: >-
                      Grace period after an instance's volume is lost, or its Node object is deleted
                      or taken over by another machine.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  nodeNotReadyGrace:
                    default: 15m
                    description: >-
                      Grace period while a machine is not ready and the other database nodes cannot
                      reach its instance, or while the database finds an instance sick.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  pendingVolumeGrace:
                    default: 5m
                    description: >-
                      Grace period while a pod is unschedulable because its volume is on a machine
                      that does not exist.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  retainLostVolumes:
                    default: 1d
                    description: >-
                      How long to keep the claim of a replaced instance whose machine may still come
                      back.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  zoneLossGrace:
                    default: 1h
                    description: >-
                      How long a whole group may be unavailable before its copies are rebuilt in the
                      other groups, or `Never`.
                    maxLength: 32
                    pattern: ^(Never|0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                type: object
              groups:
                description: >-
                  Groups of nodes. A group is a failure domain, usually a zone, and holds at most
                  one copy of each shard.
                items:
                  description: The nodes of one failure domain.
                  properties:
                    maxNodes:
                      description: >-
                        Number of nodes up to which the group grows automatically, when series or disks
                        run short of room.
                      maximum: 100.0
                      minimum: 0.0
                      type: integer
                    name:
                      description: Name of the group. The database uses it as the zone of the group's nodes.
                      maxLength: 15
                      minLength: 1
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    nodes:
                      description: Number of database nodes in the group, or their minimum if `maxNodes` is set.
                      maximum: 100.0
                      minimum: 0.0
                      type: integer
                    resources:
                      description: Overrides `spec.resources` for this group.
                      properties:
                        limits:
                          additionalProperties:
                            anyOf:
                            - {}
                            - {}
                            maxLength: 32
                            pattern: ^[0-9]+(\.[0-9]+)?(m|Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                            x-kubernetes-int-or-string: true
                          maxProperties: 32
                          type: object
                        requests:
                          additionalProperties:
                            anyOf:
                            - {}
                            - {}
                            maxLength: 32
                            pattern: ^[0-9]+(\.[0-9]+)?(m|Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                            x-kubernetes-int-or-string: true
                          maxProperties: 32
                          type: object
                      type: object
                    storage:
                      description: Overrides `spec.storage` for this group.
                      properties:
                        deletePolicy:
                          default: Retain
                          description: >-
                            Whether to Retain or Delete the claims of removed nodes, and all claims when
                            the SarsenCluster is deleted.
                          enum:
                          - Retain
                          - Delete
                          type: string
                        maxSize:
                          description: >-
                            Size up to which a group's volumes grow automatically, by half, when one is 80
                            % full.
                          maxLength: 32
                          pattern: ^[1-9][0-9]*(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)$
                          type: string
                        size:
                          description: "Volume size. Volumes can only grow: in place if the storage class allows expansion, otherwise by replacing one instance at a time."
                          maxLength: 32
                          pattern: ^[1-9][0-9]*(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)$
                          type: string
                        storageClassName:
                          description: Name of the StorageClass. Defaults to the default class.
                          maxLength: 253
                          type: string
                      required:
                      - size
                      type: object
                    topology:
                      description: Restricts the group's pods to machines with a matching label.
                      properties:
                        key:
                          default: topology.kubernetes.io/zone
                          description: Key of a Kubernetes Node label.
                          maxLength: 317
                          minLength: 1
                          type: string
                        values:
                          description: Accepted values of the label.
                          items:
                            maxLength: 63
                            type: string
                          maxItems: 32
                          minItems: 1
                          type: array
                      required:
                      - values
                      type: object
                  required:
                  - name
                  - nodes
                  type: object
                  x-kubernetes-validations:
                  - message: "maxNodes must be at least nodes: raise maxNodes, or lower nodes"
                    rule: "!has(self.maxNodes) || self.maxNodes >= self.nodes"
                maxItems: 32
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              image:
                description: Container image of the database. Changing it starts a rolling update.
                maxLength: 512
                minLength: 1
                type: string
              imagePullPolicy:
                description: "Image pull policy: Always, IfNotPresent or Never."
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets for pulling the image.
                items:
                  properties:
                    name:
                      maxLength: 253
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 16
                type: array
              ipFamilyPolicy:
                description: "IP family policy of the client Service: SingleStack, PreferDualStack or RequireDualStack."
                enum:
                - SingleStack
                - PreferDualStack
                - RequireDualStack
                type: string
              monitoring:
                default:
                  interval: 30s
                  serviceMonitor: true
                description: Scraping of the database's own metrics.
                properties:
                  interval:
                    default: 30s
                    description: Scrape interval.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional ServiceMonitor labels, for Prometheus to select it by.
                    maxProperties: 64
                    type: object
                  serviceMonitor:
                    default: true
                    description: Creates a ServiceMonitor, if that CRD is installed.
                    type: boolean
                type: object
              paused:
                default: false
                description: Stops the operator from making any changes to this cluster.
                type: boolean
              podTemplate:
                default: {}
                description: Customizations of the database pods.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Additional pod annotations.
                    maxProperties: 64
                    type: object
                  configMaps:
                    description: ConfigMaps to mount, each at `/etc/sarsen-files/configmaps/NAME`.
                    items:
                      maxLength: 253
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: set
                  env:
                    description: Additional environment variables of the database container.
                    items:
                      properties:
                        name:
                          maxLength: 253
                          minLength: 1
                          type: string
                        value:
                          maxLength: 4096
                          type: string
                        valueFrom:
                          properties:
                            configMapKeyRef:
                              properties:
                                key:
                                  maxLength: 253
                                  type: string
                                name:
                                  maxLength: 253
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                            fieldRef:
                              properties:
                                fieldPath:
                                  maxLength: 253
                                  type: string
                              required:
                              - fieldPath
                              type: object
                            secretKeyRef:
                              properties:
                                key:
                                  maxLength: 253
                                  type: string
                                name:
                                  maxLength: 253
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                              - name
                              type: object
                          type: object
                      required:
                      - name
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                    x-kubernetes-validations:
                    - message: "variables that begin with SARSEN_ are database settings: write them into spec.config; POD_NAME and POD_IP are set by the operator"
                      rule: >-
                        self.all(v, !v.name.startsWith('SARSEN_') && v.name != 'POD_NAME' && v.name !=
                        'POD_IP')
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional pod labels.
                    maxProperties: 64
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that a machine must have to run the pods.
                    maxProperties: 64
                    type: object
                  priorityClassName:
                    description: Name of the pods' PriorityClass.
                    maxLength: 253
                    minLength: 1
                    type: string
                  secrets:
                    description: Secrets to mount, each at `/etc/sarsen-files/secrets/NAME`.
                    items:
                      maxLength: 253
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: set
                  securityContext:
                    description: >-
                      User and group IDs of the pods, in place of 65532. An omitted ID is left to the
                      platform or the image.
                    properties:
                      fsGroup:
                        description: Group ID that owns the volumes.
                        maximum: 2147483647.0
                        minimum: 0.0
                        type: integer
                      runAsGroup:
                        description: Group ID of the database process.
                        maximum: 2147483647.0
                        minimum: 0.0
                        type: integer
                      runAsUser:
                        description: User ID of the database process.
                        maximum: 2147483647.0
                        minimum: 1.0
                        type: integer
                    type: object
                  serviceAccountName:
                    description: Name of the pods' ServiceAccount.
                    maxLength: 253
                    minLength: 1
                    type: string
                  tolerations:
                    description: Tolerations of the pods.
                    items:
                      properties:
                        effect:
                          enum:
                          - NoSchedule
                          - PreferNoSchedule
                          - NoExecute
                          type: string
                        key:
                          maxLength: 317
                          type: string
                        operator:
                          enum:
                          - Exists
                          - Equal
                          type: string
                        tolerationSeconds:
                          format: int64
                          type: integer
                        value:
                          maxLength: 63
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                type: object
              replicationFactor:
                default: 3
                description: >-
                  Number of copies of each shard, each in a different group. Must be odd.
                  Changing it restarts no pod.
                maximum: 7.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: "replicationFactor must be odd: an even number of copies needs a larger majority without tolerating more failures"
                  rule: self % 2 == 1
              resources:
                description: Compute resources of each node.
                properties:
                  limits:
                    additionalProperties:
                      anyOf:
                      - {}
                      - {}
                      maxLength: 32
                      pattern: ^[0-9]+(\.[0-9]+)?(m|Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                      x-kubernetes-int-or-string: true
                    maxProperties: 32
                    type: object
                  requests:
                    additionalProperties:
                      anyOf:
                      - {}
                      - {}
                      maxLength: 32
                      pattern: ^[0-9]+(\.[0-9]+)?(m|Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                      x-kubernetes-int-or-string: true
                    maxProperties: 32
                    type: object
                type: object
              restoreFrom:
                description: >-
                  The backup that a new database is filled from. It has no effect on a database
                  that has data.
                properties:
                  backup:
                    description: Name of the backup. The default is the newest.
                    maxLength: 64
                    minLength: 1
                    type: string
                  location:
                    description: The location of the backup, as in `backup.location`.
                    maxLength: 1000
                    pattern: ^(s3|gs|az)://[-._a-zA-Z0-9]+(/[-._a-zA-Z0-9]+)*$
                    type: string
                required:
                - location
                type: object
              rollout:
                default:
                  maxUnavailableInGroup: 1
                  minReadySeconds: 30
                  paused: false
                  progressDeadline: 2h
                description: Settings for rolling updates.
                properties:
                  maxUnavailableInGroup:
                    default: 1
                    description: >-
                      Maximum number of unavailable pods in a group during an update. Only one group
                      is updated at a time.
                    maximum: 10.0
                    minimum: 1.0
                    type: integer
                  minReadySeconds:
                    default: 30
                    description: Seconds that an updated pod must be ready before the next pod is updated.
                    maximum: 86400.0
                    minimum: 0.0
                    type: integer
                  paused:
                    default: false
                    description: Pauses rolling updates. Lost instances are still replaced.
                    type: boolean
                  progressDeadline:
                    default: 2h
                    description: The rollout stops if an updated pod is not ready within this time.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                type: object
              scaleOutDelay:
                description: >-
                  Time for which a node must be short of room before groups with `maxNodes` grow.
                  The default is 20m.
                maxLength: 32
                pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                type: string
              security:
                default: {}
                description: Authentication, TLS and a NetworkPolicy.
                properties:
                  authentication:
                    description: >-
                      Requires clients to send a token from the Secret NAME-credentials. The operator
                      creates the Secret if it is missing.
                    properties:
                      anonymousRoles:
                        default: []
                        description: Roles granted to clients without a token.
                        items:
                          enum:
                          - read
                          - write
                          type: string
                        maxItems: 2
                        type: array
                      oidc:
                        description: Other OpenID Connect issuers whose tokens are accepted.
                        items:
                          properties:
                            audience:
                              description: The audience that a token must have.
                              maxLength: 253
                              pattern: ^[!-~]+$
                              type: string
                            caConfigMapName:
                              description: Name of a ConfigMap whose key `ca.crt` has the issuer's certificate authority.
                              maxLength: 253
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                            caSecretName:
                              description: >-
                                Name of a Secret whose key `ca.crt` has the issuer's certificate authority.
                                Defaults to the image's authorities.
                              maxLength: 253
                              pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              type: string
                            grants:
                              description: Roles by claims. A token gets every grant that matches it.
                              items:
                                properties:
                                  claims:
                                    additionalProperties:
                                      type: string
                                    description: >-
                                      Claims that the token must all have. A claim matches if it equals the value, or
                                      is a list that contains it.
                                    maxProperties: 16
                                    minProperties: 1
                                    type: object
                                  namespaces:
                                    description: The database's namespaces that the roles reach. Defaults to all.
                                    items:
                                      maxLength: 150
                                      pattern: ^[-_.!*'()A-Za-z0-9]+$
                                      type: string
                                    maxItems: 64
                                    minItems: 1
                                    type: array
                                  roles:
                                    description: The granted roles.
                                    items:
                                      enum:
                                      - read
                                      - write
                                      - admin
                                      type: string
                                    maxItems: 3
                                    minItems: 1
                                    type: array
                                required:
                                - claims
                                - roles
                                type: object
                              maxItems: 256
                              minItems: 1
                              type: array
                            header:
                              description: A header that has the token, instead of Authorization.
                              maxLength: 63
                              pattern: ^[-_A-Za-z0-9]+$
                              type: string
                            issuer:
                              description: The issuer's URL, exactly as in the claim `iss`.
                              maxLength: 512
                              pattern: ^https://[!-~]+$
                              type: string
                            keysUrl:
                              description: URL of the public keys. Defaults to the one in the issuer's discovery document.
                              maxLength: 512
                              pattern: ^https://[!-~]+$
                              type: string
                            nameClaim:
                              description: The claim that names the user in logs and records.
                              maxLength: 253
                              pattern: ^[!-~]+$
                              type: string
                          required:
                          - audience
                          - grants
                          - issuer
                          type: object
                          x-kubernetes-validations:
                          - message: caSecretName and caConfigMapName are mutually exclusive; remove one
                            rule: "!has(self.caSecretName) || !has(self.caConfigMapName)"
                        maxItems: 16
                        type: array
                        x-kubernetes-list-map-keys:
                        - issuer
                        x-kubernetes-list-type: map
                      serviceAccounts:
                        description: Accepts the tokens of this Kubernetes cluster's service accounts.
                        properties:
                          audience:
                            default: sarsen
                            description: The audience that a token must have.
                            maxLength: 253
                            pattern: ^[!-~]+$
                            type: string
                          grants:
                            description: Roles of service accounts. An account gets every grant that matches it.
                            items:
                              properties:
                                kubernetesNamespace:
                                  description: The Kubernetes namespace of the service accounts.
                                  maxLength: 63
                                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                                  type: string
                                namespaces:
                                  description: The database's namespaces that the roles reach. Defaults to all.
                                  items:
                                    maxLength: 150
                                    pattern: ^[-_.!*'()A-Za-z0-9]+$
                                    type: string
                                  maxItems: 64
                                  minItems: 1
                                  type: array
                                roles:
                                  description: The granted roles.
                                  items:
                                    enum:
                                    - read
                                    - write
                                    - admin
                                    type: string
                                  maxItems: 3
                                  minItems: 1
                                  type: array
                                serviceAccount:
                                  description: Name of one service account. Defaults to all in the Kubernetes namespace.
                                  maxLength: 253
                                  pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                                  type: string
                              required:
                              - kubernetesNamespace
                              - roles
                              type: object
                            maxItems: 256
                            minItems: 1
                            type: array
                        required:
                        - grants
                        type: object
                    type: object
                  backupKeySecretName:
                    description: >-
                      Name of a Secret whose key `key` encrypts backups. It needs at least 32 random
                      characters.
                    maxLength: 253
                    minLength: 1
                    type: string
                  joinToken:
                    description: Replaces the join token that the operator generates.
                    properties:
                      previousSecretName:
                        description: >-
                          Name of the Secret with the previous join token. Required until every pod has
                          the current token.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: Name of the Secret with the current join token, under the key `token`.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  networkPolicy:
                    description: >-
                      Creates a NetworkPolicy that restricts the cluster port to the database's own
                      pods.
                    properties:
                      clients:
                        default: []
                        description: >-
                          Pods that may reach the HTTP API, in addition to the operator. If empty, all
                          pods may.
                        items:
                          description: A selector for client pods.
                          properties:
                            namespace:
                              description: Namespace of the client pods. Defaults to the database's namespace.
                              maxLength: 63
                              minLength: 1
                              type: string
                            podLabels:
                              additionalProperties:
                                type: string
                              description: >-
                                Labels that the client pods must have. If empty, all pods in the namespace
                                match.
                              maxProperties: 32
                              type: object
                          type: object
                        maxItems: 64
                        type: array
                    type: object
                  tls:
                    description: >-
                      Enables TLS for the HTTP API. Without `secretName` or `issuerRef`, the operator
                      generates a certificate.
                    properties:
                      allowPlainHttp:
                        default: false
                        description: Also accepts plain HTTP, so that clients can migrate to TLS.
                        type: boolean
                      issuerRef:
                        description: The cert-manager issuer that issues and renews the certificate.
                        properties:
                          group:
                            description: API group of the issuer. Defaults to cert-manager.io.
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            description: Kind of the issuer. Defaults to Issuer.
                            maxLength: 63
                            minLength: 1
                            type: string
                          name:
                            description: Name of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      secretName:
                        description: >-
                          Name of a Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must
                          be valid for NAME.NAMESPACE.svc.
                        maxLength: 253
                        minLength: 1
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: secretName and issuerRef are mutually exclusive; remove one
                      rule: "!has(self.secretName) || !has(self.issuerRef)"
                type: object
              shards:
                description: >-
                  Number of shards, a power of two. The default is 64, or enough for `maxNodes`.
                  Immutable.
                maximum: 1024.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: shards must be a power of two
                  rule: self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024]
              storage:
                description: Persistent volume of each node.
                properties:
                  deletePolicy:
                    default: Retain
                    description: >-
                      Whether to Retain or Delete the claims of removed nodes, and all claims when
                      the SarsenCluster is deleted.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  maxSize:
                    description: >-
                      Size up to which a group's volumes grow automatically, by half, when one is 80
                      % full.
                    maxLength: 32
                    pattern: ^[1-9][0-9]*(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)$
                    type: string
                  size:
                    description: "Volume size. Volumes can only grow: in place if the storage class allows expansion, otherwise by replacing one instance at a time."
                    maxLength: 32
                    pattern: ^[1-9][0-9]*(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)$
                    type: string
                  storageClassName:
                    description: Name of the StorageClass. Defaults to the default class.
                    maxLength: 253
                    type: string
                required:
                - size
                type: object
              tenancy:
                description: "Meaning of the header `X-Scope-OrgID`: `\"off\"`, `known` or `auto`. If omitted, the database keeps its setting."
                enum:
                - "off"
                - known
                - auto
                type: string
              trafficDistribution:
                description: >-
                  Traffic distribution of the client Service. PreferClose keeps clients in their
                  zone.
                enum:
                - PreferClose
                - PreferSameZone
                - PreferSameNode
                type: string
            required:
            - groups
            - image
            - storage
            type: object
            x-kubernetes-validations:
            - message: "there are fewer groups with nodes than replicationFactor, and each copy of a shard needs its own group: add groups, or add nodes to empty groups"
              rule: >-
                self.groups.filter(g, g.nodes > 0).size() >= self.replicationFactor ||
                self.paused
            - message: shards cannot be changed after the database is created
              rule: "(has(self.shards) ? self.shards : 64) == (has(oldSelf.shards) ? oldSelf.shards : 64)"
            - message: "cold.location overlaps backup.location, so one mistake could remove both: choose a separate bucket or path"
              rule: "!has(self.cold) || !has(self.backup) || !((self.cold.location + '/').startsWith(self.backup.location + '/') || (self.backup.location + '/').startsWith(self.cold.location + '/'))"
          status:
            description: The observed state of the database.
            properties:
              clusterId:
                description: The database's cluster ID.
                type: string
              conditions:
                default: []
                description: Standard Kubernetes conditions, such as `Ready` and `Available`.
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      format: int64
                      minimum: 0.0
                      type: integer
                    reason:
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              groups:
                default: []
                description: Instance counts of each group.
                items:
                  properties:
                    desired:
                      default: 0
                      description: Desired number of instances.
                      minimum: 0.0
                      type: integer
                    initializingShards:
                      default: 0
                      description: Number of shard copies that the group is still receiving.
                      minimum: 0.0
                      type: integer
                    instances:
                      default: 0
                      description: Number of existing instances, excluding those that are being removed.
                      minimum: 0.0
                      type: integer
                    lastSerial:
                      default: 0
                      description: Highest serial number ever used in an instance name of this group.
                      minimum: 0.0
                      type: integer
                    leaving:
                      default: 0
                      description: Number of instances that are being removed.
                      minimum: 0.0
                      type: integer
                    name:
                      default: ""
                      description: Name of the group.
                      maxLength: 63
                      type: string
                    ready:
                      default: 0
                      description: Number of ready pods.
                      minimum: 0.0
                      type: integer
                    sizeMin:
                      description: >-
                        Lowest `storage.size` that the existing volumes allow, or 0 while none of them
                        holds data.
                      maxLength: 32
                      type: string
                    updated:
                      default: 0
                      description: Number of pods that match the current spec.
                      minimum: 0.0
                      type: integer
                  type: object
                maxItems: 64
                type: array
              lastBackupTime:
                description: Start time of the last good backup (RFC 3339), with `spec.backup`.
                type: string
              message:
                default: ""
                description: Human-readable explanation of the phase.
                type: string
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this status describes.
                format: int64
                type: integer
              phase:
                default: ""
                description: One-word summary of the state, for display.
                type: string
              placementEpoch:
                default: 0
                description: Version of the shard placement. It increases with every change.
                minimum: 0.0
                type: integer
              ready:
                default: ""
                description: Ready and desired instances, such as `6/6`.
                type: string
              replacements:
                description: Replacements in progress, and instances that may need one.
                items:
                  properties:
                    bytesDone:
                      default: 0
                      description: Bytes copied so far.
                      minimum: 0.0
                      type: integer
                    bytesTotal:
                      default: 0
                      description: Total bytes to copy.
                      minimum: 0.0
                      type: integer
                    etaSeconds:
                      description: Estimated seconds remaining, if known.
                      minimum: 0.0
                      type: integer
                    message:
                      description: The reason for a delay, if any.
                      type: string
                    new:
                      description: Name of the new instance. Empty until it is created.
                      type: string
                    old:
                      default: ""
                      description: Name of the instance being replaced.
                      type: string
                    reason:
                      default: ""
                      description: Machine-readable reason for the replacement.
                      type: string
                    startedAt:
                      default: ""
                      description: Start time (RFC 3339).
                      type: string
                    step:
                      default: ""
                      description: "Current step: Suspect, Placing, Starting, Committing, Bootstrapping, Verifying or Refilling."
                      type: string
                  type: object
                type: array
              replacing:
                description: Number of replacements in progress.
                type: string
              replicationFactor:
                description: The last value of `spec.replicationFactor` that the database has taken.
                maximum: 255.0
                minimum: 0.0
                type: integer
              shards:
                default: ""
                description: Fully replicated and total shards, such as `64/64`.
                type: string
              version:
                default: ""
                description: Software version of the nodes. Lists all versions during an upgrade.
                type: string
              waiting:
                description: Work that the operator has deferred.
                items:
                  description: Deferred work, with the reason.
                  properties:
                    about:
                      description: Name of the affected instance, group or object. Empty for the whole cluster.
                      type: string
                    message:
                      default: ""
                      description: Human-readable explanation, with a suggested fix if there is one.
                      type: string
                    reason:
                      default: ""
                      description: Stable, machine-readable reason.
                      type: string
                  type: object
                type: array
            type: object
        required:
        - spec
        title: SarsenCluster
        type: object
        x-kubernetes-validations:
        - message: >-
            metadata.name must have at most 40 characters, because pod and service names
            are derived from it
          rule: size(self.metadata.name) <= 40
        - message: >-
            metadata.name must be a valid service name, which begins with a letter and has
            no dots
          rule: "!self.metadata.name.contains('.') && self.metadata.name >= 'a'"
        - fieldPath: .spec.groups
          message: "a group that has nodes cannot be removed: set its nodes to 0 first, and remove it when they are gone"
          rule: >-
            oldSelf.spec.groups.all(o, self.spec.groups.exists(n, n.name == o.name) ||
            (o.nodes == 0 && (!has(oldSelf.status) || !has(oldSelf.status.groups) ||
            !oldSelf.status.groups.exists(g, g.name == o.name && (has(g.instances) && g.instances > 0 ||
            has(g.leaving) && g.leaving > 0)))))
        - fieldPath: .spec
          message: "storage cannot shrink below the existing volumes (status.groups[].sizeMin): add a group with smaller volumes, and set the nodes of the old one to 0"
          rule: "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, oldSelf.status.groups.exists(g, g.name == n.name && has(g.sizeMin) && (has(n.storage) ? quantity(n.storage.size) : quantity(self.spec.storage.size)).compareTo(quantity(g.sizeMin)) >= 0) || oldSelf.spec.groups.all(o, n.name != o.name || (has(n.storage) ? quantity(n.storage.size) : quantity(self.spec.storage.size)).compareTo(has(o.storage) ? quantity(o.storage.size) : quantity(oldSelf.spec.storage.size)) >= 0))"
        - fieldPath: .spec.groups
          message: "the storage class of a group cannot be changed: add a group with the new class, and set the nodes of this one to 0"
          rule: "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, oldSelf.status.groups.exists(g, g.name == n.name && (has(g.lastSerial) && g.lastSerial == 0 || has(g.sizeMin) && g.sizeMin == '0')) || oldSelf.spec.groups.all(o, n.name != o.name || (has(n.storage) ? (has(n.storage.storageClassName) ? n.storage.storageClassName : '-') : (has(self.spec.storage.storageClassName) ? self.spec.storage.storageClassName : '-')) == (has(o.storage) ? (has(o.storage.storageClassName) ? o.storage.storageClassName : '-') : (has(oldSelf.spec.storage.storageClassName) ? oldSelf.spec.storage.storageClassName : '-'))))"
        - fieldPath: .spec.groups
          message: "the topology of a group cannot be changed: add a group with the new topology, and set the nodes of this one to 0"
          rule: "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, oldSelf.status.groups.exists(g, g.name == n.name && (has(g.lastSerial) && g.lastSerial == 0 || has(g.sizeMin) && g.sizeMin == '0')) || oldSelf.spec.groups.all(o, n.name != o.name || (has(n.topology) == has(o.topology) && (!has(n.topology) || n.topology == o.topology))))"
    served: true
    storage: true
    subresources:
      status: {}
