# RBAC cannot restrict fields: `patch` on nodes/status and pods/status also covers labels, annotations, addresses,
# capacity and every condition. These policies allow only the changes that swimlet makes, which limits what a
# compromised aggregator can do.
#
# They apply only to ServiceAccounts named swimlet-aggregator, in any namespace. They compare objects as plain maps, so
# fields added by later Kubernetes versions are protected too.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-nodes
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [nodes/status]
  matchConditions:
    - name: by-an-aggregator
      expression: |-
        has(request.userInfo.username) &&
        request.userInfo.username.matches('^system:serviceaccount:[^:]+:swimlet-aggregator$')
  variables:
    - name: metadata
      expression: dyn(object.metadata)
    - name: metadataBefore
      expression: dyn(oldObject.metadata)
    - name: status
      expression: "has(object.status) ? dyn(object.status) : dyn({})"
    - name: statusBefore
      expression: "has(oldObject.status) ? dyn(oldObject.status) : dyn({})"
    - name: conditions
      expression: "'conditions' in variables.status ? variables.status.conditions : dyn([])"
    - name: conditionsBefore
      expression: "'conditions' in variables.statusBefore ? variables.statusBefore.conditions : dyn([])"
    - name: ready
      expression: variables.conditions.filter(c, c.type == 'Ready')
    - name: readyBefore
      expression: variables.conditionsBefore.filter(c, c.type == 'Ready')
    - name: isOneReady
      expression: size(variables.ready) == 1 && size(variables.readyBefore) == 1
  validations:
    - message: swimlet may not change the metadata of a Node
      reason: Forbidden
      # Every write changes managedFields, and the API server already rejects a stale resourceVersion.
      expression: |-
        variables.metadata.all(k, k in ['managedFields', 'resourceVersion'] ||
          (k in variables.metadataBefore && variables.metadata[k] == variables.metadataBefore[k])) &&
        variables.metadataBefore.all(k, k in ['managedFields', 'resourceVersion'] || k in variables.metadata)
    - message: swimlet may change nothing of a Node's status but its conditions
      reason: Forbidden
      expression: |-
        variables.status.all(k, k == 'conditions' ||
          (k in variables.statusBefore && variables.status[k] == variables.statusBefore[k])) &&
        variables.statusBefore.all(k, k == 'conditions' || k in variables.status)
    - message: swimlet may change no condition of a Node but Ready, and neither add nor move any
      reason: Forbidden
      expression: |-
        variables.isOneReady &&
        variables.conditions.map(c, c.type) == variables.conditionsBefore.map(c, c.type) &&
        variables.conditions.filter(c, c.type != 'Ready') == variables.conditionsBefore.filter(c, c.type != 'Ready')
    - message: swimlet may set Ready to Unknown only, and only where it is not, with a reason of its own
      reason: Forbidden
      expression: |-
        variables.isOneReady &&
        variables.ready[0].status == 'Unknown' && variables.readyBefore[0].status != 'Unknown' &&
        'reason' in variables.ready[0] && !(variables.ready[0].reason in ['', 'NodeStatusUnknown'])
    - message: swimlet may not change lastHeartbeatTime, which is the kubelet's
      reason: Forbidden
      expression: |-
        variables.isOneReady &&
        variables.ready[0].all(k, k in ['status', 'reason', 'message', 'lastTransitionTime'] ||
          (k in variables.readyBefore[0] && variables.ready[0][k] == variables.readyBefore[0][k])) &&
        variables.readyBefore[0].all(k, k in variables.ready[0])
    - message: swimlet may not backdate lastTransitionTime, on which others delete machines
      reason: Forbidden
      expression: |-
        variables.isOneReady &&
        'lastTransitionTime' in variables.ready[0] && variables.ready[0].lastTransitionTime != null &&
        ['lastTransitionTime', 'lastHeartbeatTime'].all(k,
          !(k in variables.readyBefore[0]) || variables.readyBefore[0][k] == null ||
          timestamp(variables.ready[0].lastTransitionTime) >= timestamp(variables.readyBefore[0][k]))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: swimlet-nodes
spec:
  policyName: swimlet-nodes
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-pods
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [pods/status]
  matchConditions:
    - name: by-an-aggregator
      expression: |-
        has(request.userInfo.username) &&
        request.userInfo.username.matches('^system:serviceaccount:[^:]+:swimlet-aggregator$')
  variables:
    - name: metadata
      expression: dyn(object.metadata)
    - name: metadataBefore
      expression: dyn(oldObject.metadata)
    - name: status
      expression: "has(object.status) ? dyn(object.status) : dyn({})"
    - name: statusBefore
      expression: "has(oldObject.status) ? dyn(oldObject.status) : dyn({})"
    - name: conditions
      expression: "'conditions' in variables.status ? variables.status.conditions : dyn([])"
    - name: conditionsBefore
      expression: "'conditions' in variables.statusBefore ? variables.statusBefore.conditions : dyn([])"
    - name: ready
      expression: variables.conditions.filter(c, c.type == 'Ready')
    - name: readyBefore
      expression: variables.conditionsBefore.filter(c, c.type == 'Ready')
    - name: isOneReady
      expression: size(variables.ready) == 1 && size(variables.readyBefore) == 1
  validations:
    - message: swimlet may not change the metadata of a pod
      reason: Forbidden
      expression: |-
        variables.metadata.all(k, k in ['managedFields', 'resourceVersion'] ||
          (k in variables.metadataBefore && variables.metadata[k] == variables.metadataBefore[k])) &&
        variables.metadataBefore.all(k, k in ['managedFields', 'resourceVersion'] || k in variables.metadata)
    - message: swimlet may change nothing of a pod's status but its conditions
      reason: Forbidden
      expression: |-
        variables.status.all(k, k == 'conditions' ||
          (k in variables.statusBefore && variables.status[k] == variables.statusBefore[k])) &&
        variables.statusBefore.all(k, k == 'conditions' || k in variables.status)
    - message: swimlet may change no condition of a pod but Ready, and neither add nor move any
      reason: Forbidden
      expression: |-
        variables.isOneReady &&
        variables.conditions.map(c, c.type) == variables.conditionsBefore.map(c, c.type) &&
        variables.conditions.filter(c, c.type != 'Ready') == variables.conditionsBefore.filter(c, c.type != 'Ready')
    - message: swimlet may set a pod's Ready to False only, and change no more of it than its transition time
      reason: Forbidden
      expression: |-
        variables.isOneReady &&
        variables.ready[0].status == 'False' && variables.readyBefore[0].status != 'False' &&
        variables.ready[0].all(k, k in ['status', 'lastTransitionTime'] ||
          (k in variables.readyBefore[0] && variables.ready[0][k] == variables.readyBefore[0][k])) &&
        variables.readyBefore[0].all(k, k in variables.ready[0])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: swimlet-pods
spec:
  policyName: swimlet-pods
  validationActions: [Deny]
