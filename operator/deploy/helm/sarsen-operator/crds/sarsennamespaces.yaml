# Printed by `cargo xtask manifests`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sarsennamespaces.sarsen.dev
spec:
  group: sarsen.dev
  names:
    kind: SarsenNamespace
    plural: sarsennamespaces
    singular: sarsennamespace
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .spec.name
      name: Namespace
      type: string
    - jsonPath: .spec.retention
      name: Retention
      type: string
    - jsonPath: .status.conditions[?(@.type=='Applied')].status
      name: Applied
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          The settings of a namespace of a Sarsen database. Deleting this object keeps
          the data, unless deletionPolicy is Delete.
        properties:
          spec:
            description: The desired settings. Omitted settings keep their current values.
            properties:
              cluster:
                description: Name of the SarsenCluster, in the same Kubernetes namespace. Immutable.
                maxLength: 40
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: "cluster cannot be changed: create another SarsenNamespace"
                  rule: self == oldSelf
              dedupInterval:
                description: The interval in which reads return one sample, or `off`.
                maxLength: 32
                type: string
              deletionPolicy:
                default: Retain
                description: Whether to Retain or Delete the database namespace when this object is deleted.
                enum:
                - Retain
                - Delete
                type: string
              downsample:
                description: Resolutions of summaries with their retentions, such as `5m:1y,1h:5y`, or `off`.
                maxLength: 256
                type: string
              durability:
                description: "`fsync` acknowledges a write once it is on disk. `interval` acknowledges it earlier, and syncs periodically."
                enum:
                - fsync
                - interval
                type: string
              graphiteSteps:
                description: >-
                  The steps of Graphite's series by pattern, such as `stats.**:10s;carbon.**:1m`,
                  or `off`.
                maxLength: 16384
                type: string
              haGroupLabels:
                description: The labels that name a group of replicas, separated by commas.
                maxLength: 1024
                type: string
              haReplicaLabel:
                description: The label that names a replica of a sender, or `off`.
                maxLength: 256
                type: string
              name:
                default: default
                description: Name of the namespace in the database. Immutable.
                maxLength: 63
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: "name cannot be changed: create another SarsenNamespace"
                  rule: self == oldSelf
              queryConcurrencyMax:
                description: Maximum number of concurrent queries, or 0 for no limit.
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
              querySamplesMax:
                description: Maximum number of samples that one query holds, or 0 for no limit.
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
              readConsistency:
                description: "Number of copies that a query reads: `majority`, `all` or `one`."
                enum:
                - majority
                - all
                - one
                type: string
              retention:
                description: "How long samples are kept: a duration such as `90d`, or `forever`."
                maxLength: 32
                pattern: ^(forever|([0-9]{1,9}(ms|s|m|h|d|w|y))+)$
                type: string
              retentionRules:
                description: Selectors with shorter retentions, in the syntax of `sarsen ns apply`.
                maxLength: 65536
                type: string
              rollups:
                description: >-
                  Rollup rules, which replace old samples with aggregates across series, as the
                  text of a YAML list, or `off`.
                maxLength: 65536
                type: string
              ruleNamespaceSelector:
                description: >-
                  Label selector for the Kubernetes namespaces of the PrometheusRules. An empty
                  one selects all. The default is this object's namespace.
                maxLength: 1024
                type: string
              ruleSelector:
                description: Label selector for the PrometheusRules to load. An empty one selects all.
                maxLength: 1024
                type: string
              samplesPerSecondMax:
                description: Maximum rate of written samples, or 0 for no limit.
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
              seriesMax:
                description: Maximum number of active series, or 0 for no limit.
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
              tokensSecretName:
                description: >-
                  Name of a Secret with tokens that reach only this namespace, under keys such as
                  `write` and `read-grafana`.
                maxLength: 253
                minLength: 1
                type: string
              writeConsistency:
                description: "Number of copies that must acknowledge a write: `majority`, `all` or `one`."
                enum:
                - majority
                - all
                - one
                type: string
              writeRelabelConfigs:
                description: Relabelling rules for written series, as the text of a YAML list.
                maxLength: 65536
                type: string
            required:
            - cluster
            type: object
          status:
            description: The result of applying the settings.
            properties:
              conditions:
                default: []
                description: The `Applied` condition, which reports whether the settings are in effect.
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
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this status describes.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: SarsenNamespace
        type: object
    served: true
    storage: true
    subresources:
      status: {}
