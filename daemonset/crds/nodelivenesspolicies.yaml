# Generated from crates/shared/policy. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodelivenesspolicies.swimlet.dev
spec:
  group: swimlet.dev
  names:
    categories:
    - swimlet
    kind: NodeLivenessPolicy
    plural: nodelivenesspolicies
    shortNames:
    - nlp
    singular: nodelivenesspolicy
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.mode
      name: Mode
      type: string
    - jsonPath: .spec.profile
      name: Profile
      type: string
    - jsonPath: .spec.fencing.mode
      name: Fencing
      type: string
    - jsonPath: .status.selectedNodes
      name: Nodes
      type: integer
    - jsonPath: .status.markedNodes
      name: Marked
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Overlapping")].status
      name: Overlapping
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Configures how swimlet marks and fences the nodes of one pool.
        properties:
          spec:
            description: How swimlet treats the failed nodes of one pool.
            properties:
              fencing:
                description: >-
                  Releases the pods and volumes of an unreachable node once its machine is proven
                  to be off. Needs the fencer. If unset, the pool is never fenced.
                nullable: true
                properties:
                  cooldownSeconds:
                    default: 60
                    description: >-
                      The minimum time between the starts of two fences in the pool. It does not
                      delay a release by CloudShutdownTaint, whose proof would expire.
                    format: int32
                    maximum: 86400.0
                    minimum: 0.0
                    type: integer
                  deleteNodeAfterSeconds:
                    description: "How long after its release a Node that has not returned is deleted, so that its machine is replaced. By default never. Control-plane Nodes stay, and so do those that powerOn applies to. The fencer needs the permission: set the Helm value fencer.deleteNodes."
                    format: int32
                    maximum: 2592000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  deleteNodeIntervalSeconds:
                    default: 600
                    description: The minimum time between two Node deletions in the pool.
                    format: int32
                    maximum: 2592000.0
                    minimum: 60.0
                    type: integer
                  maxFenced:
                    default: 1
                    description: "How many nodes of the pool may be fenced at once: a count, or a percentage that rounds up. A node counts until it returns or its Node is deleted."
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: must be a count, or a percentage from 0% to 100%
                      rule: "type(self) == int ? self >= 0 && self <= 1000000 : self.matches('^(100|[1-9]?[0-9])%$')"
                  methods:
                    description: >-
                      The ways to prove that a machine is off, in order of preference. An operator's
                      confirmation is accepted too, so the list may be empty. Nothing is released while
                      any method reports that the machine is on.
                    items:
                      description: One way to prove that a machine is off.
                      properties:
                        acceptRisks:
                          description: "The cases in which the method's Off counts as proof, although the machine may run on or resume. Each can corrupt data. Suspended: the device reports a suspended machine as off. StaleCache: the cloud controller may taint an instance that has started again. ChassisOn: the Redfish system is Off, and its chassis is On or unreadable. Unencrypted: the device's URL is http, so its answers can be forged."
                          items:
                            description: A case in which a method's Off is not proof.
                            enum:
                            - Suspended
                            - StaleCache
                            - ChassisOn
                            - Unencrypted
                            type: string
                          maxItems: 8
                          type: array
                          x-kubernetes-list-type: set
                        fenceAgent:
                          description: The settings of the type FenceAgent.
                          nullable: true
                          properties:
                            parameters:
                              additionalProperties:
                                type: string
                              description: The agent's parameters for all nodes. Put credentials into the Secret.
                              maxProperties: 32
                              type: object
                            program:
                              description: >-
                                The program, such as fence_ipmilan. It must be in the fencer's image and on its
                                allow-list.
                              maxLength: 63
                              pattern: ^fence_[a-z0-9_]+$
                              type: string
                            secretName:
                              description: >-
                                A Secret in swimlet's namespace. Each of its keys is a parameter, such as
                                password.
                              maxLength: 253
                              nullable: true
                              pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                              type: string
                            targets:
                              description: The device of each node. The method does not apply to other nodes.
                              items:
                                description: The fence agent's parameters for one node.
                                properties:
                                  additionalDevices:
                                    description: >-
                                      Further devices that feed the machine, such as a second PDU. All devices must
                                      be off.
                                    items:
                                      description: A further device of a target.
                                      properties:
                                        parameters:
                                          additionalProperties:
                                            type: string
                                          description: >-
                                            The parameters that identify the device and its outlets. They override the
                                            target's.
                                          maxProperties: 32
                                          minProperties: 1
                                          type: object
                                        secretName:
                                          description: Replaces the target's Secret for this device.
                                          maxLength: 253
                                          nullable: true
                                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                          type: string
                                      required:
                                      - parameters
                                      type: object
                                    maxItems: 3
                                    type: array
                                    x-kubernetes-list-type: atomic
                                  node:
                                    description: The Node's name.
                                    maxLength: 253
                                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                    type: string
                                  parameters:
                                    additionalProperties:
                                      type: string
                                    description: >-
                                      The parameters that identify the machine, such as ip or plug. They override the
                                      method's. plug may list several outlets, such as "3,4"; all of them must be off.
                                    maxProperties: 32
                                    minProperties: 1
                                    type: object
                                  secretName:
                                    description: Replaces the method's Secret for this node.
                                    maxLength: 253
                                    nullable: true
                                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                    type: string
                                required:
                                - node
                                - parameters
                                type: object
                              maxItems: 5000
                              minItems: 1
                              type: array
                              x-kubernetes-list-map-keys:
                              - node
                              x-kubernetes-list-type: map
                          required:
                          - program
                          - targets
                          type: object
                        http:
                          description: The settings of the type HTTP.
                          nullable: true
                          properties:
                            authentication:
                              default: None
                              description: >-
                                None; Basic or Digest (SHA-256), with the Secret's username and password; or
                                Bearer, with its token.
                              enum:
                              - None
                              - Basic
                              - Digest
                              - Bearer
                              type: string
                            powerOff:
                              description: >-
                                The request that cuts the power. It must not toggle it, because it may be
                                repeated.
                              nullable: true
                              properties:
                                body:
                                  description: The body, which is sent as application/json.
                                  maxLength: 1024
                                  type: string
                                method:
                                  default: GET
                                  description: GET, POST, PUT or PATCH.
                                  enum:
                                  - GET
                                  - POST
                                  - PUT
                                  - PATCH
                                  type: string
                                path:
                                  default: ""
                                  description: The path and query after the target's URL. Put credentials into the Secret.
                                  maxLength: 512
                                  pattern: ^([/?][^#\s]*)?$
                                  type: string
                              type: object
                            powerOn:
                              description: The request that restores the power.
                              nullable: true
                              properties:
                                body:
                                  description: The body, which is sent as application/json.
                                  maxLength: 1024
                                  type: string
                                method:
                                  default: GET
                                  description: GET, POST, PUT or PATCH.
                                  enum:
                                  - GET
                                  - POST
                                  - PUT
                                  - PATCH
                                  type: string
                                path:
                                  default: ""
                                  description: The path and query after the target's URL. Put credentials into the Secret.
                                  maxLength: 512
                                  pattern: ^([/?][^#\s]*)?$
                                  type: string
                              type: object
                            requiredSettings:
                              description: >-
                                Settings without which the device may switch on by itself. While one differs,
                                the device fails its check, and its off is no proof.
                              items:
                                description: A value that a device must report.
                                properties:
                                  field:
                                    description: A JSON Pointer to the setting.
                                    maxLength: 128
                                    pattern: ^/
                                    type: string
                                  path:
                                    default: ""
                                    description: The path and query of a GET request, after the target's URL.
                                    maxLength: 512
                                    pattern: ^([/?][^#\s]*)?$
                                    type: string
                                  value:
                                    description: The value, as text.
                                    maxLength: 128
                                    minLength: 1
                                    type: string
                                required:
                                - field
                                - value
                                type: object
                              maxItems: 4
                              type: array
                              x-kubernetes-list-type: atomic
                            secretName:
                              description: >-
                                A Secret in swimlet's namespace with the keys that the authentication needs,
                                and ca.crt for https. A Secret with ca.crt is never used for http.
                              maxLength: 253
                              nullable: true
                              pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                              type: string
                            status:
                              description: The GET request whose answer has both the device's identity and the power state.
                              properties:
                                identityField:
                                  description: >-
                                    A JSON Pointer to the field that must have the target's identity, such as
                                    /sys/mac.
                                  maxLength: 128
                                  pattern: ^/
                                  type: string
                                offValue:
                                  description: >-
                                    The value, as text, that means that the machine must boot to run again. Any
                                    other string, number or boolean means on.
                                  maxLength: 128
                                  minLength: 1
                                  type: string
                                path:
                                  default: ""
                                  description: The path and query after the target's URL. Put credentials into the Secret.
                                  maxLength: 512
                                  pattern: ^([/?][^#\s]*)?$
                                  type: string
                                powerField:
                                  description: A JSON Pointer to the power state, such as /relays/0/ison.
                                  maxLength: 128
                                  pattern: ^/
                                  type: string
                                wattsField:
                                  description: >-
                                    A JSON Pointer to the measured load in watts, such as /switch:0/apower. If it
                                    is set, the machine is off only below 1 W, because a welded relay reports off
                                    while its load runs.
                                  maxLength: 128
                                  nullable: true
                                  pattern: ^/
                                  type: string
                              required:
                              - identityField
                              - offValue
                              - powerField
                              type: object
                            targets:
                              description: The device of each node. The method does not apply to other nodes.
                              items:
                                description: The device of one node.
                                properties:
                                  identity:
                                    description: What the device must report in identityField, such as its MAC address.
                                    maxLength: 128
                                    minLength: 1
                                    type: string
                                  node:
                                    description: The Node's name.
                                    maxLength: 253
                                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                    type: string
                                  secretName:
                                    description: Replaces the method's Secret for this node.
                                    maxLength: 253
                                    nullable: true
                                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                    type: string
                                  url:
                                    description: >-
                                      The device's URL, to which each request's path is appended. http needs the risk
                                      Unencrypted in acceptRisks.
                                    maxLength: 512
                                    pattern: ^https?://[^/@?#\s]+(/[^?#\s]*)?$
                                    type: string
                                required:
                                - identity
                                - node
                                - url
                                type: object
                              maxItems: 5000
                              minItems: 1
                              type: array
                              x-kubernetes-list-map-keys:
                              - node
                              x-kubernetes-list-type: map
                          required:
                          - status
                          - targets
                          type: object
                          x-kubernetes-validations:
                          - message: authentication needs a secretName
                            rule: self.authentication == 'None' || has(self.secretName)
                        name:
                          description: The method's name in status and Events.
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                          type: string
                        proxmox:
                          description: The settings of the type Proxmox.
                          nullable: true
                          properties:
                            secretName:
                              description: >-
                                A Secret in swimlet's namespace with the keys tokenID (USER@REALM!NAME),
                                tokenSecret and ca.crt. The hosts' certificates are always verified against ca.crt.
                              maxLength: 253
                              pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                              type: string
                            targets:
                              description: The virtual machine of each node. The method does not apply to other nodes.
                              items:
                                description: The virtual machine of one node.
                                properties:
                                  node:
                                    description: The Node's name.
                                    maxLength: 253
                                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                    type: string
                                  systemUUID:
                                    description: >-
                                      The UUID that the virtual machine's option smbios1 must have. Defaults to the
                                      Node's status.nodeInfo.systemUUID.
                                    nullable: true
                                    pattern: ^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$
                                    type: string
                                  vmid:
                                    description: The ID of the QEMU virtual machine, on any host of the cluster.
                                    format: int32
                                    maximum: 999999999.0
                                    minimum: 100.0
                                    type: integer
                                required:
                                - node
                                - vmid
                                type: object
                              maxItems: 5000
                              minItems: 1
                              type: array
                              x-kubernetes-list-map-keys:
                              - node
                              x-kubernetes-list-type: map
                            urls:
                              description: >-
                                The https URLs of hosts of one cluster, with the port 8006. The fencer uses the
                                first that answers and has quorum.
                              items:
                                maxLength: 512
                                pattern: ^https://[^/@?#\s]+/?$
                                type: string
                              maxItems: 8
                              minItems: 1
                              type: array
                              x-kubernetes-list-type: set
                          required:
                          - secretName
                          - targets
                          - urls
                          type: object
                        readOnly:
                          default: false
                          description: "Never change the power state: release a node only if its machine is off by itself. CloudShutdownTaint is always read-only."
                          type: boolean
                        redfish:
                          description: The settings of the type Redfish.
                          nullable: true
                          properties:
                            secretName:
                              description: >-
                                A Secret in swimlet's namespace with the keys username, password and ca.crt.
                                The BMC's certificate is always verified against ca.crt.
                              maxLength: 253
                              pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                              type: string
                            targets:
                              description: The BMC of each node. The method does not apply to other nodes.
                              items:
                                description: The BMC of one node.
                                properties:
                                  node:
                                    description: The Node's name.
                                    maxLength: 253
                                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                    type: string
                                  secretName:
                                    description: Replaces the method's Secret for this node.
                                    maxLength: 253
                                    nullable: true
                                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                                    type: string
                                  serialNumber:
                                    description: >-
                                      The SerialNumber that the BMC must report, for a system without a UUID. It
                                      replaces the default of systemUUID.
                                    maxLength: 128
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  systemUUID:
                                    description: >-
                                      The UUID that the BMC must report for the system. Defaults to the Node's
                                      status.nodeInfo.systemUUID.
                                    nullable: true
                                    pattern: ^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$
                                    type: string
                                  url:
                                    description: >-
                                      The BMC's https URL. If the BMC manages several systems, include the system's
                                      path, such as /redfish/v1/Systems/1.
                                    maxLength: 512
                                    pattern: ^https://[^/@?#\s]+(/[^?#\s]*)?$
                                    type: string
                                required:
                                - node
                                - url
                                type: object
                              maxItems: 5000
                              minItems: 1
                              type: array
                              x-kubernetes-list-map-keys:
                              - node
                              x-kubernetes-list-type: map
                          required:
                          - secretName
                          - targets
                          type: object
                        timeoutSeconds:
                          default: 60
                          description: How long the machine may take to power off before the next method is tried.
                          format: int32
                          maximum: 600.0
                          minimum: 5.0
                          type: integer
                        type:
                          description: Redfish, Proxmox, HTTP, FenceAgent or CloudShutdownTaint.
                          enum:
                          - Redfish
                          - FenceAgent
                          - CloudShutdownTaint
                          - Proxmox
                          - HTTP
                          type: string
                      required:
                      - name
                      - type
                      type: object
                      x-kubernetes-validations:
                      - message: redfish must be set for the type Redfish, and for no other
                        rule: (self.type == 'Redfish') == has(self.redfish)
                      - message: fenceAgent must be set for the type FenceAgent, and for no other
                        rule: (self.type == 'FenceAgent') == has(self.fenceAgent)
                      - message: proxmox must be set for the type Proxmox, and for no other
                        rule: (self.type == 'Proxmox') == has(self.proxmox)
                      - message: http must be set for the type HTTP, and for no other
                        rule: (self.type == 'HTTP') == has(self.http)
                      - message: http needs powerOff and powerOn, unless the method is readOnly
                        rule: "!has(self.http) || self.readOnly || (has(self.http.powerOff) && has(self.http.powerOn))"
                      - message: the name operator is reserved for an operator's confirmation
                        rule: self.name != 'operator'
                    maxItems: 8
                    type: array
                    x-kubernetes-list-type: atomic
                    x-kubernetes-validations:
                    - message: method names must be unique
                      rule: self.all(a, self.exists_one(b, a.name == b.name))
                  mode:
                    default: Observe
                    description: >-
                      Observe only reports what the fencer would do. Enforce cuts power and releases
                      pods.
                    enum:
                    - Observe
                    - Enforce
                    type: string
                  plannedPowerOffDelaySeconds:
                    default: 1800
                    description: "The power-off delay of a node that left on purpose: before its silence, it was cordoned or being removed, announced a shutdown, or its agent left. powerOffDelaySeconds applies if it is longer."
                    format: int32
                    maximum: 86400.0
                    minimum: 0.0
                    type: integer
                  powerOffDelaySeconds:
                    default: 60
                    description: >-
                      How long a node must stay unreachable, and be read as on, before its power is
                      cut. A machine that is off already is released without this delay. A repair waits
                      this long after its condition's duration.
                    format: int32
                    maximum: 86400.0
                    minimum: 0.0
                    type: integer
                  powerOn:
                    default: Never
                    description: "Whether to power a machine on once its pods and volume attachments are gone: Never, AfterPowerOff (only if the fencer cut its power) or Always. A node that left on purpose or is being removed is never powered on."
                    enum:
                    - Never
                    - AfterPowerOff
                    - Always
                    type: string
                  repeatLimit:
                    default: 3
                    description: >-
                      How often one node may be fenced within repeatWindowSeconds. Further fences
                      need an operator's confirmation.
                    format: int32
                    maximum: 32.0
                    minimum: 1.0
                    type: integer
                  repeatWindowSeconds:
                    default: 86400
                    description: The period over which repeatLimit counts.
                    format: int32
                    maximum: 2592000.0
                    minimum: 1.0
                    type: integer
                  unhealthyConditions:
                    description: >-
                      The conditions for which a node is fenced although its host answers. This cuts
                      the power of machines that may be serving. Nothing is cut while another node of
                      the pool matches.
                    items:
                      description: A Node condition for which the node is fenced although its host answers.
                      properties:
                        duration:
                          description: >-
                            How long the node must match, by the fencer's clock, such as 300s or 5m. At
                            least 60s.
                          maxLength: 20
                          minLength: 2
                          pattern: ^([0-9]{1,3}h)?([0-9]{1,5}m)?([0-9]{1,6}s)?$
                          type: string
                        status:
                          description: True, False or Unknown. Ready=Unknown means a dead kubelet.
                          enum:
                          - "True"
                          - "False"
                          - Unknown
                          type: string
                        type:
                          description: The condition's type, such as Ready or KernelDeadlock.
                          maxLength: 316
                          minLength: 1
                          type: string
                      required:
                      - duration
                      - status
                      - type
                      type: object
                      x-kubernetes-validations:
                      - message: PodNetworkUnhealthy is advisory, and cannot start a repair
                        rule: self.type != 'PodNetworkUnhealthy'
                      - message: Ready=True is not an unhealthy condition
                        rule: self.type != 'Ready' || self.status != 'True'
                      - message: duration must be at least 60s
                        rule: duration(self.duration) >= duration('60s')
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - type
                    - status
                    x-kubernetes-list-type: map
                type: object
              maxMarked:
                description: "How many nodes of the pool may be marked on their peers' evidence alone: a count, or a percentage that rounds up. It delays further marks and does not cap them: a node is marked beyond the limit once its kubelet has left a heartbeat request unanswered for 15 s, or has missed two Lease renewals."
                nullable: true
                x-kubernetes-int-or-string: true
                x-kubernetes-validations:
                - message: must be a count, or a percentage from 0% to 100%
                  rule: "type(self) == int ? self >= 0 && self <= 1000000 : self.matches('^(100|[1-9]?[0-9])%$')"
              mode:
                description: >-
                  Observe only reports failed nodes. Enforce marks them Ready=Unknown. Replaces
                  the aggregators' mode for this pool.
                enum:
                - Observe
                - Enforce
                type: string
              nodeMarkDelaySeconds:
                description: >-
                  How long after a failure began the Node is marked Ready=Unknown. Its replicas
                  are marked NotReady without this delay. If unset, the aggregators' node-mark-delay
                  applies.
                format: int32
                maximum: 300.0
                minimum: 0.0
                nullable: true
                type: integer
              nodeSelector:
                description: >-
                  The nodes of the pool; {} selects all nodes. A node that several policies
                  select gets the most cautious settings and is never fenced. A kubelet can change its
                  own labels, except for those under node-restriction.kubernetes.io/ and
                  node-role.kubernetes.io/.
                properties:
                  matchExpressions:
                    description: Further requirements on labels.
                    items:
                      description: A requirement on one label.
                      properties:
                        key:
                          description: The label's key.
                          maxLength: 317
                          minLength: 1
                          type: string
                        operator:
                          description: In, NotIn, Exists or DoesNotExist.
                          enum:
                          - In
                          - NotIn
                          - Exists
                          - DoesNotExist
                          type: string
                        values:
                          description: The values for In and NotIn.
                          items:
                            maxLength: 63
                            type: string
                          maxItems: 1024
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                      x-kubernetes-validations:
                      - message: In and NotIn need values; Exists and DoesNotExist take none
                        rule: >-
                          (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                          0)
                    maxItems: 32
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: Labels that must have exactly these values.
                    maxProperties: 32
                    type: object
                type: object
                x-kubernetes-map-type: atomic
              profile:
                description: A detection profile. Profiles are ordered from the least to the most cautious.
                enum:
                - Fast
                - Default
                - Cautious
                nullable: true
                type: string
            required:
            - mode
            - nodeSelector
            type: object
            x-kubernetes-validations:
            - message: >-
                fencing.mode Enforce needs mode Enforce, because swimlet changes no node that
                it only observes
              rule: self.mode == 'Enforce' || !has(self.fencing) || self.fencing.mode == 'Observe'
          status:
            description: >-
              The state of the pool. The fencer writes `fencing`, and the leading aggregator
              the rest.
            nullable: true
            properties:
              conditions:
                description: Overlapping is True if another policy selects some of the same nodes.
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
              fencing:
                description: The result of the latest check of the fence devices.
                nullable: true
                properties:
                  healthyDevices:
                    description: The number of devices that passed the check.
                    format: int32
                    type: integer
                  lastCheckTime:
                    description: When the check ended.
                    format: date-time
                    type: string
                  lastNodeDeletion:
                    description: The latest Node deletion in the pool.
                    nullable: true
                    properties:
                      node:
                        description: The Node's name.
                        type: string
                      nodeUID:
                        description: The Node's UID.
                        type: string
                      time:
                        description: When the fencer decided to delete it.
                        format: date-time
                        type: string
                    required:
                    - node
                    - nodeUID
                    - time
                    type: object
                  nodeDeletionForbidden:
                    default: false
                    description: >-
                      True if the policy sets deleteNodeAfterSeconds, but the fencer may not delete
                      Nodes.
                    type: boolean
                  observedGeneration:
                    description: The metadata.generation that was checked.
                    format: int64
                    type: integer
                  problems:
                    default: []
                    description: The devices that failed it.
                    items:
                      description: A fence device that failed its check.
                      properties:
                        message:
                          description: The cause, in words.
                          type: string
                        method:
                          description: The method's name.
                          type: string
                        node:
                          description: The Node's name.
                          type: string
                        reason:
                          description: >-
                            The cause, in CamelCase. A device with the reason WrongMachine is not used
                            until it passes a check.
                          type: string
                      required:
                      - message
                      - method
                      - node
                      - reason
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                  warnings:
                    default: []
                    description: What the methods cannot prove, even if their devices work.
                    items:
                      description: A limit of what a method proves.
                      properties:
                        message:
                          description: The limit, in words.
                          type: string
                        method:
                          description: The method's name.
                          type: string
                        reason:
                          description: "The limit, in CamelCase: UnknownAgent, or the name of a risk that the method does not accept."
                          type: string
                      required:
                      - message
                      - method
                      - reason
                      type: object
                    type: array
                    x-kubernetes-list-type: atomic
                required:
                - healthyDevices
                - lastCheckTime
                - observedGeneration
                type: object
              markedNodes:
                description: The number of selected nodes that swimlet has marked Ready=Unknown.
                format: int32
                nullable: true
                type: integer
              observedGeneration:
                description: The metadata.generation that the node counts describe.
                format: int64
                nullable: true
                type: integer
              overlappingNodes:
                description: The number of selected nodes that another policy selects too.
                format: int32
                nullable: true
                type: integer
              selectedNodes:
                description: The number of nodes that the policy selects.
                format: int32
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: NodeLivenessPolicy
        type: object
    served: true
    storage: true
    subresources:
      status: {}
