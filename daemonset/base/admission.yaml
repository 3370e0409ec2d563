# RBAC cannot restrict fields: `patch` on nodes/status and pods/status also covers labels, annotations, addresses,
# capacity and every condition, and `patch` on pods covers images. These policies allow only the changes that swimlet
# makes, which limits what a compromised aggregator can do.
#
# They apply only to ServiceAccounts named swimlet-aggregator, in any namespace. They compare objects as plain maps, so
# fields added by later Kubernetes versions are protected too.
#
# matchConstraints spells out the API server's defaults. kubectl compares that field as a whole, and would otherwise
# report a change at every apply.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-nodes
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [nodes/status]
        scope: "*"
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
    - name: podNetwork
      expression: variables.conditions.filter(c, c.type == 'PodNetworkUnhealthy')
    # The write changes swimlet's own condition and no other.
    - name: isPodNetwork
      expression: |-
        size(variables.podNetwork) == 1 &&
        variables.podNetwork != variables.conditionsBefore.filter(c, c.type == 'PodNetworkUnhealthy') &&
        variables.conditions.filter(c, c.type != 'PodNetworkUnhealthy') ==
        variables.conditionsBefore.filter(c, c.type != 'PodNetworkUnhealthy')
    - name: info
      expression: "'nodeInfo' in variables.status ? variables.status.nodeInfo : dyn({})"
    - name: infoBefore
      expression: "'nodeInfo' in variables.statusBefore ? variables.statusBefore.nodeInfo : dyn({})"
    # The write is a heartbeat request to a Node that is not marked: it sets kubeProxyVersion to the kubelet's version
    # with swimlet's build metadata, and changes no condition. `doctor` looks for this variable's name.
    - name: isHeartbeatRequest
      expression: |-
        variables.isOneReady && variables.readyBefore[0].status != 'Unknown' &&
        variables.conditions == variables.conditionsBefore &&
        'kubeletVersion' in variables.infoBefore && 'kubeProxyVersion' in variables.info &&
        variables.info.kubeProxyVersion == variables.infoBefore.kubeletVersion +
          (variables.infoBefore.kubeletVersion.contains('+') ? '.swimlet' : '+swimlet') &&
        variables.info.all(k, k == 'kubeProxyVersion' ||
          (k in variables.infoBefore && variables.info[k] == variables.infoBefore[k])) &&
        variables.infoBefore.all(k, k in variables.info)
    - name: isNoMark
      expression: variables.isPodNetwork || variables.isHeartbeatRequest
  validations:
    - message: swimlet may not change the metadata of a Node
      reason: Forbidden
      # Every write changes managedFields, and the API server already rejects a stale resourceVersion.
      expression: |-
        variables.metadata.all(k, k in ['managedFields', 'resourceVersion'] ||
          (k in variables.metadataBefore && variables.metadata[k] == variables.metadataBefore[k])) &&
        variables.metadataBefore.all(k, k in ['managedFields', 'resourceVersion'] || k in variables.metadata)
    - message: swimlet may change nothing of a Node's status but its conditions, or kubeProxyVersion in a heartbeat request
      reason: Forbidden
      expression: |-
        variables.status.all(k, k == 'conditions' || (k == 'nodeInfo' && variables.isHeartbeatRequest) ||
          (k in variables.statusBefore && variables.status[k] == variables.statusBefore[k])) &&
        variables.statusBefore.all(k, k == 'conditions' || k in variables.status)
    - message: swimlet may change either Ready or PodNetworkUnhealthy, and no other condition of a Node
      reason: Forbidden
      expression: |-
        variables.isNoMark || variables.isOneReady &&
        variables.conditions.map(c, c.type) == variables.conditionsBefore.map(c, c.type) &&
        variables.conditions.filter(c, c.type != 'Ready') == variables.conditionsBefore.filter(c, c.type != 'Ready')
    - message: swimlet may set Ready to Unknown only, and only where it is not, with a reason of its own
      reason: Forbidden
      expression: |-
        variables.isNoMark || variables.isOneReady &&
        variables.ready[0].status == 'Unknown' && variables.readyBefore[0].status != 'Unknown' &&
        'reason' in variables.ready[0] && !(variables.ready[0].reason in ['', 'NodeStatusUnknown'])
    - message: swimlet may not change lastHeartbeatTime, which is the kubelet's
      reason: Forbidden
      expression: |-
        variables.isNoMark || variables.isOneReady &&
        variables.ready[0].all(k, k in ['status', 'reason', 'message', 'lastTransitionTime'] ||
          (k in variables.readyBefore[0] && variables.ready[0][k] == variables.readyBefore[0][k])) &&
        variables.readyBefore[0].all(k, k in variables.ready[0])
    - message: swimlet may not backdate lastTransitionTime, on which others delete machines
      reason: Forbidden
      expression: |-
        variables.isNoMark || variables.isOneReady &&
        'lastTransitionTime' in variables.ready[0] && variables.ready[0].lastTransitionTime != null &&
        ['lastTransitionTime', 'lastHeartbeatTime'].all(k,
          !(k in variables.readyBefore[0]) || variables.readyBefore[0][k] == null ||
          timestamp(variables.ready[0].lastTransitionTime) >= timestamp(variables.readyBefore[0][k]))
    - message: swimlet may set PodNetworkUnhealthy only to True or False, with a reason of its own
      reason: Forbidden
      expression: |-
        !variables.isPodNetwork || 'reason' in variables.podNetwork[0] &&
        variables.podNetwork[0].status + '/' + variables.podNetwork[0].reason in
        ['True/Unreachable', 'True/MtuBlackHole', 'False/Healthy']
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
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [pods/status]
        scope: "*"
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
    # A kubelet gives every Ready=False a reason. The node lifecycle controller's mark has the same fields as swimlet's,
    # so the owner of the field tells them apart. A write to a subresource cannot set managedFields.
    - name: isOwnMark
      expression: |-
        variables.readyBefore[0].status == 'False' && variables.readyBefore[0].?reason.orValue('') == '' &&
        'managedFields' in variables.metadataBefore && variables.metadataBefore.managedFields.exists(m,
          m.?manager.orValue('') == 'swimlet' &&
          m.?fieldsV1[?'f:status'][?'f:conditions'][?'k:{"type":"Ready"}'][?'f:status'].hasValue())
    # By its latest report, the kubelet would set the pod to Ready itself.
    - name: isHealthy
      expression: |-
        !('deletionTimestamp' in variables.metadataBefore) && variables.statusBefore.?phase.orValue('') == 'Running' &&
        variables.conditionsBefore.exists(c, c.type == 'ContainersReady' && c.status == 'True') &&
        dyn(oldObject.spec).?readinessGates.orValue([]).all(g,
          variables.conditionsBefore.exists(c, c.type == g.conditionType && c.status == 'True'))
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
    - message: >-
        swimlet may set a pod's Ready to False, and back to True only if that undoes its own mark of a healthy pod and
        the ClusterRole swimlet-restore allows it
      reason: Forbidden
      expression: |-
        variables.isOneReady && (variables.ready[0].status == 'True'
          ? variables.isOwnMark && variables.isHealthy &&
            authorizer.group('').resource('pods').subresource('status').namespace(request.namespace).check('restore').allowed()
          : variables.ready[0].status == 'False' && variables.readyBefore[0].status != 'False')
    - message: swimlet may change no more of a pod's Ready than its status and transition time
      reason: Forbidden
      expression: |-
        variables.isOneReady &&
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
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-heartbeats
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [pods]
        scope: "*"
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
    - name: labelsBefore
      expression: "'labels' in variables.metadataBefore ? variables.metadataBefore.labels : dyn({})"
    - name: spec
      expression: dyn(object.spec)
    - name: specBefore
      expression: dyn(oldObject.spec)
    - name: tolerations
      expression: "'tolerations' in variables.spec ? variables.spec.tolerations : dyn([])"
    - name: tolerationsBefore
      expression: "'tolerations' in variables.specBefore ? variables.specBefore.tolerations : dyn([])"
    - name: heartbeat
      expression: variables.tolerations.filter(t, 'key' in t && t.key == 'swimlet.dev/heartbeat')
    - name: heartbeatBefore
      expression: variables.tolerationsBefore.filter(t, 'key' in t && t.key == 'swimlet.dev/heartbeat')
    # Both lists, with placeholders for the tolerations that carry requests. A keyless toleration with tolerationSeconds
    # is valid only with Exists and NoExecute. A smaller value would evict the agent, and a larger one can overflow.
    - name: masked
      expression: |-
        [variables.tolerations, variables.tolerationsBefore].map(list, list.map(t,
          'key' in t && t.key == 'swimlet.dev/heartbeat' ? dyn({'carrier': 'keyed'}) :
          !('key' in t) && 'tolerationSeconds' in t &&
          t.tolerationSeconds >= 3000000000 && t.tolerationSeconds <= 9000000000 ? dyn({'carrier': 'keyless'}) : t))
  validations:
    - message: swimlet may update only its own agent pods
      reason: Forbidden
      expression: |-
        request.userInfo.username == 'system:serviceaccount:' + request.namespace + ':swimlet-aggregator' &&
        'app.kubernetes.io/name' in variables.labelsBefore &&
        variables.labelsBefore['app.kubernetes.io/name'] == 'swimlet' &&
        'app.kubernetes.io/component' in variables.labelsBefore &&
        variables.labelsBefore['app.kubernetes.io/component'] == 'agent'
    - message: swimlet may not change the metadata of an agent pod
      reason: Forbidden
      expression: |-
        variables.metadata.all(k, k in ['generation', 'managedFields', 'resourceVersion'] ||
          (k in variables.metadataBefore && variables.metadata[k] == variables.metadataBefore[k])) &&
        variables.metadataBefore.all(k, k in ['generation', 'managedFields', 'resourceVersion'] ||
          k in variables.metadata)
    - message: swimlet may change only the tolerations in an agent pod's spec
      reason: Forbidden
      expression: |-
        variables.spec.all(k, k == 'tolerations' ||
          (k in variables.specBefore && variables.spec[k] == variables.specBefore[k])) &&
        variables.specBefore.all(k, k in variables.spec)
    - message: >-
        swimlet may not add, move or change tolerations other than swimlet.dev/heartbeat, except to keep the
        tolerationSeconds of a keyless one between 3000000000 and 9000000000
      reason: Forbidden
      # The order matters: the first toleration that matches a taint decides when the pod is evicted.
      expression: variables.masked[0] == variables.masked[1]
    - message: swimlet may change only tolerationSeconds of the toleration swimlet.dev/heartbeat
      reason: Forbidden
      expression: |-
        size(variables.heartbeat) == 0 && size(variables.heartbeatBefore) == 0 ||
        size(variables.heartbeat) == 1 && size(variables.heartbeatBefore) == 1 &&
        variables.heartbeat[0].all(k, k == 'tolerationSeconds' ||
          (k in variables.heartbeatBefore[0] && variables.heartbeat[0][k] == variables.heartbeatBefore[0][k])) &&
        variables.heartbeatBefore[0].all(k, k in variables.heartbeat[0])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: swimlet-heartbeats
spec:
  policyName: swimlet-heartbeats
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-ca
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [secrets, configmaps]
        scope: "*"
  matchConditions:
    - name: by-an-aggregator
      expression: |-
        has(request.userInfo.username) &&
        request.userInfo.username.matches('^system:serviceaccount:[^:]+:swimlet-aggregator$')
  validations:
    - message: swimlet may create only the ConfigMaps swimlet-ca and swimlet-history, and the Opaque Secret swimlet-ca
      reason: Forbidden
      # Kubernetes fills a Secret of another type with the token of any ServiceAccount in the namespace.
      expression: |-
        request.resource.resource == 'configmaps'
          ? object.metadata.name in ['swimlet-ca', 'swimlet-history']
          : object.metadata.name == 'swimlet-ca' && dyn(object).type == 'Opaque'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: swimlet-ca
spec:
  policyName: swimlet-ca
  validationActions: [Deny]
---
# In status.fencing, the fencer records which devices it must not believe, and its last Node deletion.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-policies
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [swimlet.dev]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [nodelivenesspolicies/status]
        scope: "*"
  matchConditions:
    - name: by-an-aggregator
      expression: |-
        has(request.userInfo.username) &&
        request.userInfo.username.matches('^system:serviceaccount:[^:]+:swimlet-aggregator$')
  validations:
    - message: an aggregator may not change status.fencing
      reason: Forbidden
      expression: dyn(object).?status.?fencing == dyn(oldObject).?status.?fencing
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: swimlet-policies
spec:
  policyName: swimlet-policies
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-endpoints
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [discovery.k8s.io]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [endpointslices]
        scope: "*"
  matchConditions:
    - name: by-an-aggregator
      expression: |-
        has(request.userInfo.username) &&
        request.userInfo.username.matches('^system:serviceaccount:[^:]+:swimlet-aggregator$')
  variables:
    - name: slice
      expression: dyn(object)
    - name: sliceBefore
      expression: dyn(oldObject)
    - name: metadata
      expression: dyn(object.metadata)
    - name: metadataBefore
      expression: dyn(oldObject.metadata)
    - name: endpoints
      expression: "'endpoints' in variables.slice && variables.slice.endpoints != null ? variables.slice.endpoints : dyn([])"
    - name: endpointsBefore
      expression: |-
        'endpoints' in variables.sliceBefore && variables.sliceBefore.endpoints != null ?
        variables.sliceBefore.endpoints : dyn([])
    # Kubernetes 1.30 has no loop over indexes, so they are made of three digits. A slice has at most 1,000 endpoints.
    - name: digits
      expression: "[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]"
  validations:
    - message: swimlet may change only slices of the EndpointSlice controller
      reason: Forbidden
      expression: |-
        'labels' in variables.metadataBefore &&
        'endpointslice.kubernetes.io/managed-by' in variables.metadataBefore.labels &&
        variables.metadataBefore.labels['endpointslice.kubernetes.io/managed-by'] == 'endpointslice-controller.k8s.io'
    - message: swimlet may not change the metadata of an EndpointSlice
      reason: Forbidden
      expression: |-
        variables.metadata.all(k, k in ['generation', 'managedFields', 'resourceVersion'] ||
          (k in variables.metadataBefore && variables.metadata[k] == variables.metadataBefore[k])) &&
        variables.metadataBefore.all(k, k in ['generation', 'managedFields', 'resourceVersion'] ||
          k in variables.metadata)
    - message: swimlet may change nothing of an EndpointSlice but its endpoints
      reason: Forbidden
      expression: |-
        variables.slice.all(k, k in ['metadata', 'endpoints'] ||
          (k in variables.sliceBefore && variables.slice[k] == variables.sliceBefore[k])) &&
        variables.sliceBefore.all(k, k in variables.slice)
    - message: swimlet may only set both ready and serving of an endpoint to false, and neither add, remove nor move any
      reason: Forbidden
      expression: |-
        size(variables.endpoints) == size(variables.endpointsBefore) && size(variables.endpoints) <= 1000 &&
        variables.digits.all(hundreds, 100 * hundreds >= size(variables.endpoints) ||
          variables.digits.all(tens, variables.digits.map(ones, 100 * hundreds + 10 * tens + ones).all(i,
            i >= size(variables.endpoints) || variables.endpoints[i] == variables.endpointsBefore[i] ||
            [variables.endpoints[i]].all(after, [variables.endpointsBefore[i]].all(before,
              size(after) == size(before) &&
              after.all(k, k == 'conditions' || (k in before && after[k] == before[k])) &&
              after.conditions.?ready.orValue(true) == false && after.conditions.?serving.orValue(true) == false &&
              after.conditions.all(k, k in ['ready', 'serving'] ||
                (k in before.conditions && after.conditions[k] == before.conditions[k])) &&
              before.conditions.all(k, k in after.conditions))))))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: swimlet-endpoints
spec:
  policyName: swimlet-endpoints
  validationActions: [Deny]
---
# `helm uninstall` and `kubectl delete` print this warning, because they delete the ConfigMap before the policy. Unlike
# a Helm hook, it needs no pod and no further permission, leaves nothing behind, and cannot fail an uninstall.
# The leader annotates the ConfigMap, so that a cluster with default Leases gets no warning.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: swimlet-uninstall
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [configmaps]
        resourceNames: [swimlet-ca]
        scope: "*"
  validations:
    - message: >-
        this is only a reminder, and the deletion goes on. Before swimlet is gone, restore node Leases that are slow or
        off, and then the controller managers' grace period and liveness source. Otherwise a failed node stays Ready for
        minutes, or for ever with --node-liveness-source=external. See docs/operate/upgrade.md#uninstall
      expression: oldObject.metadata.?annotations[?'swimlet.dev/leases'].orValue('') == 'default'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: swimlet-uninstall
spec:
  policyName: swimlet-uninstall
  validationActions: [Warn]
