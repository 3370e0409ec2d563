# Generated from crates/shared/policy. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodefences.swimlet.dev
spec:
  group: swimlet.dev
  names:
    categories:
    - swimlet
    kind: NodeFence
    plural: nodefences
    singular: nodefence
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.reason
      name: Reason
      type: string
    - jsonPath: .status.method
      name: Method
      type: string
    - jsonPath: .status.policy
      name: Policy
      type: string
    - jsonPath: .status.phaseTime
      name: Since
      type: date
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          The fencing of the Node with the same name. The fencer creates it when the node
          first fails, and reuses it for later failures.
        properties:
          spec:
            description: The node, and an operator's commands for it.
            properties:
              confirmedOff:
                description: >-
                  An operator's confirmation that the machine is off. A false confirmation can
                  corrupt data.
                nullable: true
                properties:
                  episode:
                    description: The status.episode that it applies to.
                    format: int64
                    type: integer
                  time:
                    description: When the operator confirmed. The confirmation expires after five minutes.
                    format: date-time
                    type: string
                required:
                - episode
                - time
                type: object
              nodeUID:
                description: >-
                  The Node's UID. A Node that is created again under the same name gets a new
                  NodeFence.
                maxLength: 128
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: nodeUID is immutable
                  rule: self == oldSelf
              unfence:
                description: An operator's command to end the fence and remove swimlet's taint.
                nullable: true
                properties:
                  episode:
                    description: The status.episode that it applies to.
                    format: int64
                    type: integer
                required:
                - episode
                type: object
            required:
            - nodeUID
            type: object
          status:
            description: >-
              The progress of a fence. The fencer stores each phase before it acts, so that
              another fencer can continue.
            nullable: true
            properties:
              bootID:
                description: The node's boot ID before this episode.
                type: string
              conditions:
                description: >-
                  Released is True while the node's pods are released. Stalled is True if the
                  fence needs an operator.
                items:
                  description: One aspect of an object's state.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: The cause of the status, in words.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The cause of the status, in CamelCase.
                      maxLength: 1024
                      type: string
                    status:
                      description: True, False or Unknown.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: The aspect, in CamelCase.
                      maxLength: 316
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              episode:
                description: >-
                  Identifies one uninterrupted silence of the node. Any sign of life ends the
                  episode, and with it an operator's commands.
                format: int64
                type: integer
              heartbeat:
                description: The node's last heartbeat before this episode. The value is opaque.
                type: string
              lastRepairTime:
                description: >-
                  When the latest repair of this node that had begun to act ended. For ten
                  minutes after it, no other node of the pool is repaired.
                format: date-time
                nullable: true
                type: string
              message:
                description: Why the fence is in this phase, in words.
                type: string
              method:
                description: The method that cuts the power or gave the proof; operator for a confirmation.
                nullable: true
                type: string
              phase:
                description: >-
                  Pending, Admitted, PoweringOff, Releasing, Released, Returning, Completed or
                  Aborted.
                enum:
                - Pending
                - Admitted
                - PoweringOff
                - Releasing
                - Released
                - Returning
                - Completed
                - Aborted
                type: string
              phaseTime:
                description: When the phase began.
                format: date-time
                nullable: true
                type: string
              planned:
                description: "True if the node left on purpose: before its silence, it was cordoned or being removed, announced a shutdown, or its agent left."
                type: boolean
              policy:
                description: The NodeLivenessPolicy whose budget the fence uses.
                nullable: true
                type: string
              powerOffTime:
                description: When the fencer last decided to cut the power in this fence.
                format: date-time
                nullable: true
                type: string
              reason:
                description: Why the fence is in this phase, in CamelCase.
                type: string
              remainingPods:
                description: >-
                  The pods that stay on the node because they tolerate the taint, as
                  NAMESPACE/NAME. At most 64 are listed, those of DaemonSets last.
                items:
                  type: string
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
              repair:
                description: Set if the fence began for an unhealthy condition of a node whose host answered.
                nullable: true
                properties:
                  condition:
                    description: The unhealthy condition that the node matched first, as TYPE=STATUS.
                    type: string
                  silentTime:
                    description: When the node fell silent after the fencer had decided to cut its power.
                    format: date-time
                    nullable: true
                    type: string
                required:
                - condition
                type: object
              repairedOnsets:
                description: >-
                  The onsets of unhealthy conditions that have had their repair, and start no
                  other. The values are opaque.
                items:
                  type: string
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              startTimes:
                description: When the latest fences of this node started, oldest first.
                items:
                  format: date-time
                  type: string
                maxItems: 32
                type: array
            required:
            - bootID
            - episode
            - heartbeat
            - message
            - phase
            - reason
            type: object
        required:
        - spec
        title: NodeFence
        type: object
    served: true
    storage: true
    subresources:
      status: {}
