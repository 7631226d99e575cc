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
  object:
    metadata: {name: pod-level}
    spec: {resources: {limits: {cpu: "2", memory: 1Gi}}, containers: [{name: a, image: b}]}
  created: {spec: {resources: {requests: {cpu: "2", memory: 1Gi}}}, status: {qosClass: Guaranteed}}
  invalid:
    - [{spec: {resources: {limits: {ephemeral-storage: 1Gi}}}}, 'spec.resources.limits[ephemeral-storage]: Unsupported value: "ephemeral-storage": supported values: "cpu", "hugepages-", "memory"']
    - [{spec: {resources: {requests: {cpu: "3"}}}}, 'spec.resources.requests: Invalid value: "3": must be less than or equal to cpu limit of 2']
    - [{spec: {resources: {requests: {cpu: "1"}}, containers: [{name: a, image: b, resources: {requests: {cpu: "2"}}}]}}, 'spec.resources.requests[cpu]: Invalid value: "1": must be greater than or equal to aggregate container requests of 2']
    - [{spec: {containers: [{name: a, image: b, resources: {requests: {cpu: "1"}, limits: {cpu: "3"}}}]}}, 'spec.resources.containers[0][cpu].limits: Invalid value: "3": must be less than or equal to pod limits of 2']
    - [{spec: {os: {name: windows}}}, 'spec.resources: Forbidden: may not be set for a windows pod']
  refused_changes:
    - [{spec: {resources: {limits: {cpu: "3"}}}}, 'spec: Forbidden: pod updates may not change fields other than']
  status: {message: hello}
  subresources:
    - name: resize
      changes:
        - - {spec: {resources: {requests: {cpu: "3"}, limits: {cpu: "3"}}}}
          - {metadata: {generation: 2}, spec: {resources: {limits: {cpu: "3", memory: 1Gi}}}}
      refused:
        - [{spec: {resources: null}}, 'spec.resources: Forbidden: pod-level resources cannot be removed']
        - [{spec: {resources: {limits: {memory: null}}}}, 'spec.resources.limits: Forbidden: pod-level resource limits cannot be removed']
        - [{spec: {resources: {limits: {hugepages-2Mi: 2Mi}}}}, 'spec: Forbidden: only cpu and memory resources are mutable at pod-level']
        - [{spec: {resources: {limits: {cpu: "4"}}}}, 'spec: Invalid value: "Guaranteed": Pod QOS Class may not change']

- path: /api/v1/namespaces/default/pods
  object: {metadata: {name: for-windows}, spec: {os: {name: windows}, containers: [{name: a, image: b}]}}
  invalid:
    - [{spec: {os: {name: dos}}}, 'spec.os: Unsupported value: "dos": supported values: "linux", "windows"']
    - [{spec: {hostPID: true}}, 'spec.hostPID: Forbidden: cannot be set for a windows pod']
    - [{spec: {containers: [{name: a, image: b, securityContext: {privileged: true}}]}}, 'spec.containers[0].securityContext.privileged: Forbidden: cannot be set for a windows pod']
  status: {message: hello}

- path: /api/v1/namespaces/default/pods
  object: {metadata: {name: of-an-older-agent}, spec: {containers: [{name: a, image: b, resources: {requests: {cpu: "1"}}}]}}
  status: {containerStatuses: [{name: a, state: {running: {}}}]}
  subresources:
    - name: resize
      refused:
        - [{spec: {containers: [{name: a, resources: {requests: {cpu: "2"}}}]}}, 'spec: Forbidden: Pod running on node without support for resize']

- path: /api/v1/namespaces/default/pods
  object: {metadata: {name: checked}, spec: {containers: [{name: a, image: b}], terminationGracePeriodSeconds: -5}}
  created: {spec: {terminationGracePeriodSeconds: 1}}
  warning: negative values are invalid and will be treated as 1
  invalid:
    - [{spec: {containers: [{name: a.b, image: b}]}}, 'spec.containers[0].name: Invalid value: "a.b": must not contain dots']
    - [{spec: {initContainers: [{name: a, image: b}]}}, 'spec.initContainers[0].name: Duplicate value: "a"']
    - [{spec: {initContainers: [{name: i, image: b, readinessProbe: {tcpSocket: {port: 1}}}]}}, 'spec.initContainers[0].readinessProbe: Forbidden: may not be set for init containers without restartPolicy=Always']
    - [{spec: {containers: [{name: a, image: b, terminationMessagePolicy: Log}]}}, 'spec.containers[0].terminationMessagePolicy: Unsupported value: "Log": supported values: "File", "FallbackToLogsOnError"']
    - [{spec: {containers: [{name: a, image: b, ports: [{containerPort: 1, hostPort: 5}, {containerPort: 2, hostPort: 5}]}]}}, 'spec.containers[0].ports[1].hostPort: Duplicate value: "TCP//5"']
    - [{spec: {containers: [{name: a, image: b, env: [{name: A, valueFrom: {fieldRef: {fieldPath: spec.x}}}]}]}}, 'spec.containers[0].env[0].valueFrom.fieldRef.fieldPath: Invalid value: "spec.x": error converting fieldPath: field label not supported: spec.x']
    - [{spec: {containers: [{name: a, image: b, env: [{name: A, valueFrom: {fieldRef: {fieldPath: metadata.labels}}}]}]}}, 'spec.containers[0].env[0].valueFrom.fieldRef.fieldPath: Unsupported value: "metadata.labels": supported values: "metadata.name"']
    - [{spec: {containers: [{name: a, image: b, env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1Mi}}}]}]}}, 'spec.containers[0].env[0].valueFrom.resourceFieldRef.divisor: Invalid value: "limits.cpu": only divisor''s values 1m and 1 are supported with the cpu resource']
    - [{spec: {containers: [{name: a, image: b, env: [{name: A, valueFrom: {secretKeyRef: {name: s}}}]}]}}, 'spec.containers[0].env[0].valueFrom.secretKeyRef.key: Required value']
    - [{spec: {containers: [{name: a, image: b, env: [{name: A, valueFrom: {secretKeyRef: {key: k}}}]}]}}, 'spec.containers[0].env[0].valueFrom.secretKeyRef.name: Invalid value: "": a lowercase RFC 1123 subdomain']
    - [{spec: {containers: [{name: a, image: b, envFrom: [{prefix: A}]}]}}, 'spec.containers[0].envFrom: Invalid value: "": must specify one of: `configMapRef` or `secretRef`']
    - [{spec: {containers: [{name: a, image: b, volumeMounts: [{name: v, mountPath: /v, subPath: /a}]}]}}, 'spec.containers[0].volumeMounts.subPath: Invalid value: "/a": must be a relative path']
    - [{spec: {containers: [{name: a, image: b, volumeMounts: [{name: v, mountPath: /v, recursiveReadOnly: Enabled}]}]}}, 'spec.containers[0].volumeMounts.recursiveReadOnly: Forbidden: may only be specified when readOnly is true']
    - [{spec: {containers: [{name: a, image: b, resources: {limits: {gpu: 1}}}]}}, 'spec.containers[0].resources.limits[gpu]: Invalid value: "gpu": must be a standard resource for containers']
    - [{spec: {containers: [{name: a, image: b, resources: {requests: {a.io/gpu: 1}}}]}}, 'spec.containers[0].resources.limits: Required value: Limit must be set for non overcommitable resources']
    - [{spec: {containers: [{name: a, image: b, resources: {limits: {cpu: 1, hugepages-2Mi: 3Mi}}}]}}, 'spec.containers[0].resources.limits[hugepages-2Mi]: Invalid value: "3Mi": 3Mi is not positive integer multiple of hugepages-2Mi']
    - [{spec: {containers: [{name: a, image: b, lifecycle: {preStop: {sleep: {seconds: 31}}}}]}}, 'spec.containers[0].lifecycle.preStop.sleep: Invalid value: 31: must be non-negative and less than terminationGracePeriodSeconds']
    - [{spec: {containers: [{name: a, image: b, readinessProbe: {httpGet: {port: 1, httpHeaders: [{name: "a:"}]}}}]}}, 'spec.containers[0].readinessProbe.httpGet.httpHeaders: Invalid value: "a:": a valid HTTP header']
    - [{spec: {containers: [{name: a, image: b, readinessProbe: {tcpSocket: {port: 1}, terminationGracePeriodSeconds: 1}}]}}, 'spec.containers[0].readinessProbe.terminationGracePeriodSeconds: Invalid value: 1: must not be set for readinessProbes']
    - [{spec: {containers: [{name: a, image: b, securityContext: {runAsUser: -1}}]}}, 'spec.containers[0].securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive']
    - [{spec: {containers: [{name: a, image: b, securityContext: {privileged: true, allowPrivilegeEscalation: false}}]}}, 'spec.containers[0].securityContext: Invalid value: {"allowPrivilegeEscalation":false,"privileged":true}: cannot set `allowPrivilegeEscalation` to false']
    - [{spec: {volumes: [{name: v, configMap: {name: c, defaultMode: 644}}]}}, 'spec.volumes[0].configMap.defaultMode: Invalid value: 644: must be a number between 0 and 0777 (octal), both inclusive']
    - [{spec: {volumes: [{name: v, configMap: {name: c}, emptyDir: {}}]}}, 'spec.volumes[0].configMap: Forbidden: may not specify more than 1 volume type']
    - [{spec: {volumes: [{name: v, secret: {secretName: s, items: [{key: k, path: ../a}]}}]}}, 'spec.volumes[0].secret.items[0].path: Invalid value: "../a": must not contain ''..''']
    - [{spec: {volumes: [{name: v, hostPath: {path: /a, type: Folder}}]}}, 'spec.volumes[0].hostPath.type: Unsupported value: "Folder"']
    - [{spec: {volumes: [{name: v, downwardAPI: {items: [{path: a}]}}]}}, 'spec.volumes[0].downwardAPI: Required value: one of fieldRef and resourceFieldRef is required']
    - [{spec: {volumes: [{name: v, projected: {sources: [{secret: {name: s, items: [{key: a, path: p}, {key: b, path: p}]}}]}}]}}, 'spec.volumes[0].projected: Invalid value: "s": conflicting duplicate paths']
    - [{spec: {dnsPolicy: None}}, 'spec.dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None']
    - [{spec: {dnsConfig: {nameservers: [010.0.0.1]}}}, 'spec.dnsConfig.nameservers[0]: Invalid value: "010.0.0.1": must not have leading 0s']
    - [{spec: {dnsConfig: {searches: [_a.b., A]}}}, 'spec.dnsConfig.searches[1]: Invalid value: "A"']
    - [{spec: {hostAliases: [{ip: a}]}}, 'spec.hostAliases[0].ip: Invalid value: "a": must be a valid IP address']
    - [{spec: {hostNetwork: true, containers: [{name: a, image: b, ports: [{containerPort: 1, hostPort: 2}]}]}}, 'spec.containers[0].ports[0].hostPort: Invalid value: 2: must match `containerPort` when `hostNetwork` is true']
    - [{spec: {tolerations: [{value: a}]}}, 'spec.tolerations[0].operator: Invalid value: "": operator must be Exists when `key` is empty']
    - [{spec: {tolerations: [{key: a, operator: Exists, value: b}]}}, 'spec.tolerations[0].operator: Invalid value: "b": value must be empty when `operator` is ''Exists''']
    - [{spec: {tolerations: [{key: a, tolerationSeconds: 1}]}}, 'spec.tolerations[0].effect: Invalid value: "": effect must be ''NoExecute'' when `tolerationSeconds` is set']
    - [{spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{key: a, operator: In, values: [b]}]}]}}}}}, 'spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchFields[0].key: Invalid value: "a": not a valid field selector key']
    - [{spec: {nodeName: a, schedulingGates: [{name: a}]}}, 'spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared']
  status: {podIPs: [{ip: 10.0.0.1}]}
  refused_statuses:
    - [{podIPs: [{ip: 10.0.0.1}, {ip: 10.0.0.2}]}, 'status.podIPs: Invalid value: [{"ip":"10.0.0.1"},{"ip":"10.0.0.2"}]: may specify no more than one IP']
    - [{qosClass: Guaranteed}, 'status.qosClass: Invalid value: "Guaranteed": field is immutable']

- path: /api/v1/namespaces/default/pods
  object:
    metadata: {name: gated}
    spec:
      containers: [{name: a, image: b}]
      schedulingGates: [{name: a}]
      nodeSelector: {a: b}
      tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 5}]
  created: {status: {conditions: [{type: PodScheduled, reason: SchedulingGated}]}}
  refused_changes:
    - [{spec: {schedulingGates: [{name: b}]}}, 'spec.schedulingGates[0].name: Forbidden: only deletion is allowed, but found new scheduling gate ''b''']
    - [{spec: {nodeSelector: {a: c}}}, 'spec.nodeSelector: Invalid value: {"a":"c"}: only additions to spec.nodeSelector are allowed']
  status: {message: hello}
  changes:
    - {spec: {tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 9}]}}
    - {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}}}
    - {spec: {nodeSelector: {c: d}, schedulingGates: null}}
