name: Bug report
description: swimlet marked a live node, missed a failure, or did something else that the manual does not say.
body:
  - type: markdown
    attributes:
      value: If swimlet may be marking healthy nodes, run `kubectl swimlet pause` first.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Name the node and the time in UTC. For one node, add the output of `kubectl swimlet history NODE`.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: The bundle
      description: >-
        Run `kubectl swimlet bundle` soon after the incident, and drop the archive here. It holds no Secret, token or key,
        but it has the names and addresses of your nodes, pods and Services, so read it first.
    validations:
      required: true
