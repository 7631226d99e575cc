# See ../pairs.rs for the meaning of the keys.
- path: /api/v1/namespaces/default/pods
  object: {metadata: {name: debugged}, spec: {containers: [{name: a, image: b}], volumes: [{name: v}]}}
  invalid:
    - [{spec: {ephemeralContainers: [{name: e, image: b}]}}, 'spec.ephemeralContainers: Forbidden: cannot be set on create']
  refused_changes:
    - [{spec: {ephemeralContainers: [{name: e, image: b}]}}, 'spec: Forbidden: pod updates may not change fields other than']
  status: {message: hello}
  subresources:
    - name: ephemeralcontainers
      changes:
        - - {spec: {ephemeralContainers: [{name: e, image: "b:1", targetContainerName: a, stdin: true}]}}
          - {metadata: {generation: 2}, spec: {ephemeralContainers: [{name: e, imagePullPolicy: IfNotPresent}]}}
        - - {metadata: {labels: {patched: "no"}}, spec: {containers: [{name: a, image: other}]}, status: {message: other}}
          - {metadata: {generation: 2, labels: {patched: "yes"}}, spec: {containers: [{image: b}]}, status: {message: hello}}
      refused:
        - [{spec: {ephemeralContainers: null}}, 'spec.ephemeralContainers: Forbidden: existing ephemeral containers "e" may not be removed']
        - [{spec: {ephemeralContainers: [{name: e, image: c}]}}, 'spec.ephemeralContainers: Forbidden: existing ephemeral containers "e" may not be changed']
        - [{spec: {ephemeralContainers: [{name: a, image: b}]}}, 'spec.ephemeralContainers[0].name: Duplicate value: "a"']
        - [{spec: {ephemeralContainers: [{name: f}]}}, 'spec.ephemeralContainers[0].image: Required value']
        - [{spec: {ephemeralContainers: [{name: f, image: b, targetContainerName: e}]}}, 'spec.ephemeralContainers[0].targetContainerName: Not found: "e"']
        - [{spec: {ephemeralContainers: [{name: f, image: b, ports: [{containerPort: 1}]}]}}, 'spec.ephemeralContainers[0].ports: Forbidden: cannot be set for an Ephemeral Container']
        - [{spec: {ephemeralContainers: [{name: f, image: b, resources: {limits: {cpu: "1"}}}]}}, 'spec.ephemeralContainers[0].resources: Forbidden: cannot be set for an Ephemeral Container']
        - [{spec: {ephemeralContainers: [{name: f, image: b, volumeMounts: [{name: v, mountPath: /v, subPath: a}]}]}}, 'spec.ephemeralContainers[0].volumeMounts[0].subPath: Forbidden: cannot be set for an Ephemeral Container']

- path: /api/v1/namespaces/default/pods
  object:
    metadata: {name: resized}
    spec:
      initContainers: [{name: i, image: b}]
      containers: [{name: a, image: b, resources: {requests: {cpu: "1"}, limits: {cpu: "2"}}}]
  invalid:
    - [{spec: {containers: [{name: a, image: b, resizePolicy: [{resourceName: disk, restartPolicy: NotRequired}]}]}}, 'spec.containers[0].resizePolicy: Unsupported value: "disk": supported values: "cpu", "memory"']
    - [{spec: {restartPolicy: Never, containers: [{name: a, image: b, resizePolicy: &restart [{resourceName: cpu, restartPolicy: RestartContainer}]}]}}, 'spec.containers[0].resizePolicy: Invalid value: "RestartContainer": must be']
    - [{spec: {initContainers: [{name: i, image: b, resizePolicy: *restart}]}}, 'spec.initContainers[0].resizePolicy[0].restartPolicy: Invalid value: "RestartContainer": must not be set']
  refused_changes:
    - [{spec: {containers: [{name: a, image: b, resources: {limits: {cpu: "3"}}}]}}, 'spec: Forbidden: pod updates may not change fields other than']
  status: {message: hello}
  subresources:
    - name: resize
      changes:
        - - {spec: {containers: [{name: a, image: other, resizePolicy: *restart, resources: {limits: {memory: 1Gi}}}]}}
          - {metadata: {generation: 2}, spec: {containers: [{image: b, resizePolicy: *restart, resources: {requests: {memory: 1Gi}}}]}}
        - - {spec: {initContainers: [{name: i, resources: {requests: {cpu: "1"}}}]}}
          - {metadata: {generation: 3}, spec: {initContainers: [{resources: {requests: {cpu: "1"}}}]}}
      refused:
        - [{spec: {containers: [{name: a, resources: {requests: {cpu: "3"}}}]}}, 'spec.containers[0].resources.requests: Invalid value: "3": must be less than or equal to cpu limit of 2']
        - [{spec: {containers: [{name: a, resources: {limits: {cpu: null}}}]}}, 'spec.containers[0].resources.limits: Forbidden: resource limits cannot be removed']
        - [{spec: {containers: [{name: a, resources: {requests: {ephemeral-storage: 1Gi}}}]}}, 'spec: Forbidden: only cpu and memory resources are mutable']
        - [{spec: {containers: [{name: new, image: b}]}}, 'spec.containers: Forbidden: containers may not be added or removed on resize']
        - [{spec: {initContainers: [{$patch: replace}, {name: j, image: b}]}}, 'spec.initContainers[0].name: Forbidden: initContainers may not be renamed or reordered on resize']
        - - {spec: {containers: [{name: a, resources: {limits: {cpu: "1"}}}], initContainers: [{name: i, resources: {limits: {cpu: "1", memory: 1Gi}}}]}}
          - 'spec: Invalid value: "Burstable": Pod QOS Class may not change as a result of resizing'

- path: /api/v1/namespaces/default/pods
  object: {metadata: {name: of-an-older-agent}, spec: {containers: [{name: a, image: b, resources: {requests: {cpu: "1"}}}]}}
  status: {containerStatuses: [{name: a, state: {running: {}}}]}
  subresources:
    - name: resize
      refused:
        - [{spec: {containers: [{name: a, resources: {requests: {cpu: "2"}}}]}}, 'spec: Forbidden: Pod running on node without support for resize']
