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
    - description: What goes on, in a word
      jsonPath: .status.phase
      name: Phase
      type: string
    - description: Instances that are ready, of those wanted
      jsonPath: .status.ready
      name: Ready
      type: string
    - description: Shards that have all their copies, of all
      jsonPath: .status.shards
      name: Shards
      type: string
    - description: Instances that take the place of others now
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
        description: "A Sarsen database: nodes in groups, one group for each failure domain, and what happens when one of them is lost."
        properties:
          spec:
            description: "A Sarsen database: nodes in groups, one group for each failure domain, and what happens when one of them is lost."
            properties:
              config:
                description: >-
                  Settings of the database, as in its configuration file. Changing them changes
                  one pod after the other, group by group.
                maxProperties: 64
                type: object
                x-kubernetes-preserve-unknown-fields: true
              disruptionBudget:
                default:
                  enabled: true
                description: >-
                  Whether voluntary disruptions, such as draining a machine, are held back while
                  copies are missing.
                properties:
                  enabled:
                    default: true
                    description: >-
                      Whether there is a PodDisruptionBudget that lets one pod go at a time, and none
                      while copies are missing.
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
                description: When a node counts as lost, and what is done then.
                properties:
                  maxAffectedNodesPercent:
                    default: 30
                    description: >-
                      If more machines than this share are away, it is the infrastructure, and
                      nothing is replaced.
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                  maxConcurrentReplacements:
                    default: 1
                    description: >-
                      How many instances of one group may be replaced at a time. Never those of two
                      groups.
                    maximum: 10.0
                    minimum: 1.0
                    type: integer
                  mode:
                    default: Automatic
                    description: Whether the operator replaces instances by itself.
                    enum:
                    - Automatic
                    - Manual
                    - "Off"
                    type: string
                  nodeGoneGrace:
                    default: 1m
                    description: After the Node object is gone, or is another machine's, or the volume is lost.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  nodeNotReadyGrace:
                    default: 15m
                    description: >-
                      After the node is not ready and the other nodes of the database do not hear the
                      instance.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  pendingVolumeGrace:
                    default: 5m
                    description: >-
                      After the pod cannot be scheduled since its volume is on a machine that does
                      not exist.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  retainLostVolumes:
                    default: 1d
                    description: How long the claim of a lost instance is kept if its machine may come back.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  zoneLossGrace:
                    default: 1h
                    description: >-
                      After a whole group is away, its copies are made inside of the others; `Never`
                      waits for it.
                    maxLength: 32
                    pattern: ^(Never|0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                type: object
              groups:
                description: "Groups of nodes. A group is a failure domain, mostly a zone: it holds at most one copy of a shard."
                items:
                  description: The nodes of one failure domain.
                  properties:
                    name:
                      description: Its name, which is the failure domain that the database knows.
                      maxLength: 15
                      minLength: 1
                      pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    nodes:
                      description: How many nodes.
                      maximum: 100.0
                      minimum: 0.0
                      type: integer
                    resources:
                      description: Compute resources of each node, if others than the cluster's.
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
                      description: The volume of each node, if another one than the cluster's.
                      properties:
                        deletePolicy:
                          default: Retain
                          description: >-
                            What becomes of the claims of nodes that are taken away, and of all of them
                            when the cluster object is deleted.
                          enum:
                          - Retain
                          - Delete
                          type: string
                        size:
                          description: "How large. It may grow: in place if the storage class can, else one node after the other is replaced by one with a larger volume."
                          maxLength: 32
                          pattern: ^[1-9][0-9]*(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)$
                          type: string
                        storageClassName:
                          description: Of which storage class; the default one if it is left out.
                          maxLength: 253
                          type: string
                      required:
                      - size
                      type: object
                    topology:
                      description: "Where its nodes stand: only on machines whose label has one of these values."
                      properties:
                        key:
                          default: topology.kubernetes.io/zone
                          description: The label.
                          maxLength: 317
                          minLength: 1
                          type: string
                        values:
                          description: Any of these values.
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
                maxItems: 32
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              image:
                description: >-
                  The container image of the database. Changing it changes one pod after the
                  other, group by group.
                maxLength: 512
                minLength: 1
                type: string
              imagePullPolicy:
                description: "When the image is pulled: Always, IfNotPresent or Never."
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets for the registry of the image.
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
              monitoring:
                default:
                  interval: 30s
                  serviceMonitor: true
                description: How the database is watched.
                properties:
                  interval:
                    default: 30s
                    description: How often it is scraped.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: More labels of the ServiceMonitor, by which a Prometheus selects it.
                    maxProperties: 64
                    type: object
                  serviceMonitor:
                    default: true
                    description: Whether there is a ServiceMonitor, if the cluster knows that kind.
                    type: boolean
                type: object
              paused:
                default: false
                description: The operator does nothing while this is true.
                type: boolean
              podTemplate:
                default: {}
                description: Additions to the pods.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: More annotations.
                    maxProperties: 64
                    type: object
                  env:
                    description: More environment variables of the database.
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
                    - message: "variables that begin with SARSEN_ are settings: write them into spec.config; POD_NAME and POD_IP are set by the operator"
                      rule: >-
                        self.all(v, !v.name.startsWith('SARSEN_') && v.name != 'POD_NAME' && v.name !=
                        'POD_IP')
                  labels:
                    additionalProperties:
                      type: string
                    description: More labels.
                    maxProperties: 64
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels that the machines must have.
                    maxProperties: 64
                    type: object
                  priorityClassName:
                    description: The priority class.
                    maxLength: 253
                    minLength: 1
                    type: string
                  serviceAccountName:
                    description: The service account.
                    maxLength: 253
                    minLength: 1
                    type: string
                  tolerations:
                    description: Taints that the pods stand.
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
                description: Copies of every shard, each in another group. It cannot be changed here.
                maximum: 7.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: "replicationFactor must be odd: a majority of an even number of copies needs one more and survives no more losses"
                  rule: self % 2 == 1
                - message: >-
                    replicationFactor cannot be changed here; use `sarsen cluster
                    replication-factor` and make a cluster object anew around the same claims
                  rule: self == oldSelf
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
              rollout:
                default:
                  maxUnavailableInGroup: 1
                  minReadySeconds: 30
                  paused: false
                  progressDeadline: 2h
                description: How pods are changed when the image or the configuration changes.
                properties:
                  maxUnavailableInGroup:
                    default: 1
                    description: How many pods of one group may be away at a time. Never those of two groups.
                    maximum: 10.0
                    minimum: 1.0
                    type: integer
                  minReadySeconds:
                    default: 30
                    description: How long a changed pod must be ready before the next one is changed.
                    maximum: 86400.0
                    minimum: 0.0
                    type: integer
                  paused:
                    default: false
                    description: No pods are changed while this is true; losses are repaired all the same.
                    type: boolean
                  progressDeadline:
                    default: 2h
                    description: If a changed pod is not ready after so long, no more are changed.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                type: object
              security:
                default: {}
                description: Authentication, TLS and a NetworkPolicy.
                properties:
                  authentication:
                    description: >-
                      Clients need a token of the Secret NAME-credentials, which the operator makes
                      if it is missing.
                    properties:
                      anonymousRoles:
                        default: []
                        description: What a client without a token may do.
                        items:
                          description: A role that needs no token.
                          enum:
                          - read
                          - write
                          type: string
                        maxItems: 2
                        type: array
                    type: object
                  joinToken:
                    description: Another join token than the one that the operator has made.
                    properties:
                      previousSecretName:
                        description: The token before it. Needed until every pod has the new one.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: The token in force.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  networkPolicy:
                    description: A NetworkPolicy lets only the database's pods reach the port between nodes.
                    properties:
                      clients:
                        default: []
                        description: The pods that reach the HTTP API, besides the operator. Without any, all do.
                        items:
                          description: Pods that reach the HTTP API.
                          properties:
                            namespace:
                              description: Their namespace, if it is not that of the database.
                              maxLength: 63
                              minLength: 1
                              type: string
                            podLabels:
                              additionalProperties:
                                type: string
                              description: "Labels that they have. Without any: all pods of the namespace."
                              maxProperties: 32
                              type: object
                          type: object
                        maxItems: 64
                        type: array
                    type: object
                  tls:
                    description: >-
                      The HTTP API speaks TLS. Without `secretName` and `issuerRef` the operator
                      makes a certificate.
                    properties:
                      allowPlainHttp:
                        default: false
                        description: Clients without TLS are served too, while they move to it.
                        type: boolean
                      issuerRef:
                        description: An issuer of cert-manager, which then makes and renews the certificate.
                        properties:
                          group:
                            description: Its API group, if that is not cert-manager.io.
                            maxLength: 253
                            minLength: 1
                            type: string
                          kind:
                            description: Its kind, if that is not Issuer.
                            maxLength: 63
                            minLength: 1
                            type: string
                          name:
                            description: Its name.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      secretName:
                        description: >-
                          A Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must have the
                          name NAME.NAMESPACE.svc.
                        maxLength: 253
                        minLength: 1
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: a certificate comes from secretName or from issuerRef; remove one
                      rule: "!has(self.secretName) || !has(self.issuerRef)"
                type: object
              storage:
                description: The volume of each node.
                properties:
                  deletePolicy:
                    default: Retain
                    description: >-
                      What becomes of the claims of nodes that are taken away, and of all of them
                      when the cluster object is deleted.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  size:
                    description: "How large. It may grow: in place if the storage class can, else one node after the other is replaced by one with a larger volume."
                    maxLength: 32
                    pattern: ^[1-9][0-9]*(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)$
                    type: string
                  storageClassName:
                    description: Of which storage class; the default one if it is left out.
                    maxLength: 253
                    type: string
                required:
                - size
                type: object
            required:
            - groups
            - image
            - storage
            type: object
            x-kubernetes-validations:
            - message: "there are fewer groups with nodes than copies: every copy of a shard needs a group of its own; add groups or nodes to them"
              rule: >-
                self.groups.filter(g, g.nodes > 0).size() >= self.replicationFactor ||
                self.paused
            - message: "storage cannot shrink: a volume that is too small for its data would lose it; add a group with smaller volumes, and set the nodes of the old one to 0"
              rule: "oldSelf.groups.all(o, self.groups.all(n, n.name != o.name || (has(n.storage) ? quantity(n.storage.size) : quantity(self.storage.size)).compareTo(has(o.storage) ? quantity(o.storage.size) : quantity(oldSelf.storage.size)) >= 0))"
          status:
            description: What the operator says of a cluster.
            properties:
              clusterId:
                description: The database's own id.
                type: string
              conditions:
                default: []
                description: What is so, and why.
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
                description: Group by group.
                items:
                  description: One group.
                  properties:
                    desired:
                      default: 0
                      description: Nodes wanted.
                      minimum: 0.0
                      type: integer
                    initializingShards:
                      default: 0
                      description: Copies that are being made on it.
                      minimum: 0.0
                      type: integer
                    instances:
                      default: 0
                      description: Instances that exist and are to stay.
                      minimum: 0.0
                      type: integer
                    lastSerial:
                      default: 0
                      description: The highest number that an instance of it was ever named with.
                      minimum: 0.0
                      type: integer
                    leaving:
                      default: 0
                      description: Instances that are to go and have not gone yet.
                      minimum: 0.0
                      type: integer
                    name:
                      default: ""
                      description: Its name.
                      maxLength: 63
                      type: string
                    ready:
                      default: 0
                      description: Pods that are ready.
                      minimum: 0.0
                      type: integer
                    updated:
                      default: 0
                      description: Pods as the specification says.
                      minimum: 0.0
                      type: integer
                  type: object
                maxItems: 64
                type: array
              message:
                default: ""
                description: The same in a sentence.
                type: string
              observedGeneration:
                default: 0
                description: The specification that this is about.
                format: int64
                type: integer
              phase:
                default: ""
                description: What goes on, in a word, for people.
                type: string
              placementEpoch:
                default: 0
                description: The epoch of the placement.
                minimum: 0.0
                type: integer
              ready:
                default: ""
                description: "Instances that are ready, of those wanted: `6/6`."
                type: string
              replacements:
                description: Instances that take the place of others.
                items:
                  description: One instance that takes the place of another.
                  properties:
                    bytesDone:
                      default: 0
                      description: Copied so far.
                      minimum: 0.0
                      type: integer
                    bytesTotal:
                      default: 0
                      description: Of so many.
                      minimum: 0.0
                      type: integer
                    etaSeconds:
                      description: How long it will take, if that is known.
                      minimum: 0.0
                      type: integer
                    message:
                      description: What it waits for.
                      type: string
                    new:
                      description: Who comes; empty before it is made.
                      type: string
                    old:
                      default: ""
                      description: Who goes.
                      type: string
                    reason:
                      default: ""
                      description: Why.
                      type: string
                    startedAt:
                      default: ""
                      description: Since when (RFC 3339).
                      type: string
                    step:
                      default: ""
                      description: How far it is.
                      type: string
                  type: object
                type: array
              replacing:
                description: Instances that take the place of others now.
                type: string
              shards:
                default: ""
                description: "Shards that have all their copies, of all: `64/64`."
                type: string
              version:
                default: ""
                description: The version that all nodes run; while it changes, both.
                type: string
              waiting:
                description: What the operator would do, and waits with.
                items:
                  description: Something that the operator would do, and waits with.
                  properties:
                    about:
                      description: "The instance, the group or the object that it is about; empty: the cluster."
                      type: string
                    message:
                      default: ""
                      description: Why, and what would help.
                      type: string
                    reason:
                      default: ""
                      description: Why, in a word that never changes.
                      type: string
                  type: object
                type: array
            type: object
        required:
        - spec
        title: SarsenCluster
        type: object
        x-kubernetes-validations:
        - message: "a cluster's name has at most 40 characters: pods and services are named after it; choose a shorter metadata.name"
          rule: size(self.metadata.name) <= 40
        - message: "a cluster's name begins with a letter and has no dots: services are named after it; choose another metadata.name"
          rule: "!self.metadata.name.contains('.') && self.metadata.name >= 'a'"
        - fieldPath: .spec.groups
          message: "a group that has nodes cannot be removed: set its nodes to 0 first, and remove it when they are gone"
          rule: >-
            oldSelf.spec.groups.all(o, self.spec.groups.exists(n, n.name == o.name) ||
            (o.nodes == 0 && (!has(oldSelf.status) || !has(oldSelf.status.groups) ||
            !oldSelf.status.groups.exists(g, g.name == o.name && (has(g.instances) && g.instances > 0 ||
            has(g.leaving) && g.leaving > 0)))))
        - fieldPath: .spec.groups
          message: "the storage class of a group cannot be changed: add a group with the new class, and set the nodes of this one to 0"
          rule: "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, oldSelf.status.groups.exists(g, g.name == n.name && has(g.lastSerial) && g.lastSerial == 0) || oldSelf.spec.groups.all(o, n.name != o.name || (has(n.storage) ? (has(n.storage.storageClassName) ? n.storage.storageClassName : '-') : (has(self.spec.storage.storageClassName) ? self.spec.storage.storageClassName : '-')) == (has(o.storage) ? (has(o.storage.storageClassName) ? o.storage.storageClassName : '-') : (has(oldSelf.spec.storage.storageClassName) ? oldSelf.spec.storage.storageClassName : '-'))))"
        - fieldPath: .spec.groups
          message: "the topology of a group cannot be changed: add a group with the new one, and set the nodes of this one to 0"
          rule: "!has(oldSelf.status) || !has(oldSelf.status.groups) || self.spec.groups.all(n, oldSelf.status.groups.exists(g, g.name == n.name && has(g.lastSerial) && g.lastSerial == 0) || oldSelf.spec.groups.all(o, n.name != o.name || (has(n.topology) == has(o.topology) && (!has(n.topology) || n.topology == o.topology))))"
    served: true
    storage: true
    subresources:
      status: {}
