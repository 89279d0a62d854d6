# Printed by `cargo xtask manifests`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sarsendrills.sarsen.dev
spec:
  group: sarsen.dev
  names:
    kind: SarsenDrill
    plural: sarsendrills
    singular: sarsendrill
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster
      name: Cluster
      type: string
    - jsonPath: .spec.lose
      name: Lose
      type: string
    - jsonPath: .spec.schedule
      name: Schedule
      type: string
    - jsonPath: .status.conditions[?(@.type=='Passed')].status
      name: Passed
      type: string
    - jsonPath: .status.conditions[?(@.type=='Passed')].reason
      name: Reason
      type: string
    - description: Seconds until every shard had all its copies again, in the latest run
      jsonPath: .status.runs[0].secondsToSafety
      name: Safe after
      type: integer
    - jsonPath: .status.runs[0].began
      name: Last
      type: date
    - jsonPath: .status.next
      name: Next
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=='Passed')].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Simulates the loss of a node or a zone of a Sarsen database, once or on a
          schedule, and reports how the database recovered.
        properties:
          spec:
            description: The failure to simulate, and its schedule.
            properties:
              check:
                default:
                  age: 3h
                  span: 1h
                description: The time range whose samples are compared before and after a run.
                properties:
                  age:
                    default: 3h
                    description: >-
                      Age of the end of the range when the run starts. Samples written into the range
                      during the run fail the check.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                  span:
                    default: 1h
                    description: Length of the range. Every node reads all samples in it.
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                    type: string
                type: object
              cluster:
                description: Name of the target SarsenCluster, in the same namespace. Immutable.
                maxLength: 40
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: "cluster cannot be changed: create another SarsenDrill"
                  rule: self == oldSelf
              deadline:
                description: >-
                  Time allowed to restore all copies, counted from the loss of a node or the
                  return of a zone. The default is 2 hours, and 4 more for each TB on the fullest node.
                maxLength: 32
                pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                type: string
              duration:
                description: Duration of a zone outage.
                maxLength: 32
                pattern: ^(0|([0-9]{1,9}(ms|s|m|h|d))+)$
                type: string
              group:
                description: The group to disrupt. By default, each run uses the next group.
                maxLength: 15
                minLength: 1
                type: string
              lose:
                description: "`Node` permanently loses one instance and its volume. `Zone` temporarily stops all instances of a group."
                enum:
                - Node
                - Zone
                type: string
              schedule:
                description: >-
                  Cron schedule with five fields, in UTC, such as `0 10 * * TUE`. Without it, the
                  drill runs once when the cluster is healthy.
                maxLength: 100
                pattern: ^[0-9A-Za-z*/,-]{1,40}( [0-9A-Za-z*/,-]{1,40}){4}$
                type: string
              suspend:
                default: false
                description: Prevents new runs from starting.
                type: boolean
            required:
            - cluster
            - lose
            type: object
            x-kubernetes-validations:
            - message: "duration applies only to lose: Zone, because a lost node is replaced and does not return"
              rule: self.lose == 'Zone' || !has(self.duration)
          status:
            description: The results of the drill.
            properties:
              conditions:
                default: []
                description: The `Passed` condition, which reports the result of the latest run.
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
              next:
                description: Time of the next scheduled run (RFC 3339).
                type: string
              observedGeneration:
                default: 0
                description: The `metadata.generation` that this status describes.
                format: int64
                type: integer
              runs:
                default: []
                description: The most recent runs, newest first.
                items:
                  properties:
                    back:
                      description: Time at which the zone outage ends (RFC 3339).
                      type: string
                    began:
                      default: ""
                      description: Start time (RFC 3339).
                      type: string
                    copiesMin:
                      description: Lowest number of live copies of any shard during the run.
                      minimum: 0.0
                      type: integer
                    data:
                      description: Digests of the samples in the checked range. All copies agreed on each digest.
                      properties:
                        after:
                          description: Digest after recovery.
                          type: string
                        before:
                          default: ""
                          description: Digest before the failure.
                          type: string
                        from:
                          default: ""
                          description: Start of the range (RFC 3339).
                          type: string
                        to:
                          default: ""
                          description: End of the range (RFC 3339).
                          type: string
                      type: object
                    ended:
                      description: End time (RFC 3339).
                      type: string
                    group:
                      description: The group that was disrupted.
                      type: string
                    hadMajority:
                      description: >-
                        Whether every shard kept a majority of its copies, so that writes and reads
                        kept working.
                      type: boolean
                    instances:
                      description: The instances that were taken down.
                      items:
                        type: string
                      type: array
                    lose:
                      default: Node
                      description: The kind of failure that was simulated.
                      enum:
                      - Node
                      - Zone
                      type: string
                    message:
                      default: ""
                      description: Human-readable explanation of the result.
                      type: string
                    reason:
                      default: ""
                      description: Machine-readable reason for the result.
                      type: string
                    result:
                      default: Running
                      description: >-
                        Outcome of the run. Interrupted means that an unrelated failure or a user ended
                        it, and Skipped that it never started.
                      enum:
                      - Running
                      - Passed
                      - Failed
                      - Interrupted
                      - Skipped
                      type: string
                    secondsToSafety:
                      description: Seconds from the start until every shard was fully replicated again.
                      minimum: 0.0
                      type: integer
                  type: object
                type: array
            type: object
        required:
        - spec
        title: SarsenDrill
        type: object
    served: true
    storage: true
    subresources:
      status: {}
