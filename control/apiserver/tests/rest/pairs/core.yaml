# See ../pairs.rs for the meaning of the keys.
- path: /api/v1/namespaces
  created: {spec: {finalizers: [kubernetes]}, status: {phase: Active}}
  invalid:
    - [{metadata: {name: a.b}}, 'metadata.name: Invalid value: "a.b": must not contain dots']
    - [{metadata: {labels: {a: "b c"}}}, 'metadata.labels: Invalid value: "b c": a valid label must be']
    - [{metadata: {finalizers: [mine]}}, 'metadata.finalizers[0]: Invalid value: "mine": name is neither a standard finalizer']
    - [{metadata: {generateName: A_-}}, 'metadata.generateName: Invalid value: "A_-"']
    - [{metadata: {name: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}}, 'metadata.name: Invalid value: "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa": must be no more than 63 characters']
    - [{metadata: {finalizers: [orphan, foregroundDeletion]}}, 'metadata.finalizers: Invalid value: ["orphan","foregroundDeletion"]: finalizer orphan and foregroundDeletion cannot be both set']
    - [{spec: {finalizers: [mine]}}, 'spec.finalizers: Invalid value: "mine": name is neither']
  status: {conditions: [{type: Custom, status: "True"}]}
  refused_statuses:
    - [{phase: Terminating}, 'status.Phase: Invalid value: "Terminating": may only be ''Active'' if `deletionTimestamp` is empty']
  row: [Active]
  outlives_deletion: true

- path: /api/v1/nodes
  object: {spec: {podCIDR: 10.244.1.0/24, podCIDRs: [10.244.1.0/24]}}
  invalid:
    - [{spec: {taints: [{key: a, effect: Never}]}}, 'metadata.taints[0].effect: Unsupported value: "Never"']
    - [{spec: {taints: [{key: a, effect: NoSchedule}, {key: a, effect: NoSchedule}]}}, 'metadata.taints[1]: Duplicate value']
    - [{spec: {podCIDRs: [10.244.1.1/24]}}, 'spec.podCIDRs[0]: Invalid value: "10.244.1.1/24": must not have bits set beyond the prefix length']
  refused_changes:
    - [{spec: {podCIDR: 10.244.2.0/24, podCIDRs: [10.244.2.0/24]}}, 'spec.podCIDRs: Forbidden: node updates may not change podCIDR except from "" to valid']
  status: {capacity: {cpu: "2"}}
  changes: [{spec: {unschedulable: true}}]

- path: /api/v1/namespaces/default/configmaps
  object: {data: {a: b}, immutable: true}
  invalid:
    - [{data: {"a b": c}}, 'data[a b]: Invalid value: "a b": a valid config key must consist of']
    - [{binaryData: {a: YQ==}}, 'data[a]: Invalid value: "a": duplicate of key present in binaryData']
  refused_changes:
    - [{data: {a: c}}, 'data: Forbidden: field is immutable when `immutable` is set']
    - [{immutable: false}, 'immutable: Forbidden: field is immutable when `immutable` is set']
  row: [1]

- path: /api/v1/namespaces/default/secrets
  object: {stringData: {a: b}}
  created: {type: Opaque, data: {a: Yg==}}
  invalid:
    - [{type: kubernetes.io/basic-auth}, 'data[username]: Required value']
    - [{type: kubernetes.io/tls}, 'data[tls.crt]: Required value']
  refused_changes:
    - [{type: other}, 'type: Invalid value: "other": field is immutable']
  row: [Opaque, 1]
  changes: [{data: {a: Yw==}}]

- path: /api/v1/namespaces/default/serviceaccounts
  changes: [{automountServiceAccountToken: false}]

- path: /api/v1/namespaces/default/pods
  object: {spec: {containers: [{name: a, image: "b:1"}]}}
  created: {spec: {restartPolicy: Always, containers: [{imagePullPolicy: IfNotPresent}]}, status: {phase: Pending}}
  invalid:
    - [{spec: {containers: []}}, 'spec.containers: Required value']
    - [{spec: {containers: [{name: a, image: b}, {name: a, image: b}]}}, 'spec.containers[1].name: Duplicate value: "a"']
    - [{spec: {restartPolicy: Maybe}}, 'spec.restartPolicy: Unsupported value: "Maybe"']
    - [{spec: {volumes: [{name: v, secret: {}}]}}, 'spec.volumes[0].secret.secretName: Required value']
  refused_changes:
    - [{spec: {hostname: other}}, 'spec: Forbidden: pod updates may not change fields other than']
  status: {message: hello}
  changes: [{spec: {activeDeadlineSeconds: 5}}]

- path: /api/v1/namespaces/default/podtemplates
  object: {template: {spec: {containers: [{name: a, image: b}]}}}
  created: {template: {spec: {dnsPolicy: ClusterFirst}}}
  invalid:
    - [{template: null}, 'template.spec.containers: Required value']
    - [{template: {spec: {ephemeralContainers: [{name: e, image: b}]}}}, 'template.spec.ephemeralContainers: Forbidden: ephemeral containers not allowed in pod template']
  row: [a, b, <none>]

- path: /api/v1/namespaces/default/events
  object: {metadata: {name: "system:a.1"}, involvedObject: {kind: Pod, namespace: default, name: a}, reason: Tested}
  invalid:
    - [{eventTime: "2026-01-01T00:00:00.000000Z"}, 'reportingComponent: Required value']
  changes: [{count: 2}]

- path: /api/v1/namespaces/default/limitranges
  object: {spec: {limits: [{type: Container, max: {cpu: "2"}}]}}
  created: {spec: {limits: [{default: {cpu: "2"}, defaultRequest: {cpu: "2"}}]}}
  invalid:
    - [{spec: {limits: [{type: Pod}, {type: Pod}]}}, 'spec.limits[1].type: Duplicate value: "Pod"']

- path: /api/v1/namespaces/kube-public/resourcequotas
  object: {spec: {hard: {pods: "2"}, scopes: [BestEffort]}}
  invalid:
    - [{spec: {hard: {pods: "-1"}}}, 'spec.hard[pods]: Invalid value: "-1": must be greater than or equal to 0']
  refused_changes:
    - [{spec: {scopes: [Terminating]}}, 'spec.scopes: Invalid value: ["Terminating"]: field is immutable']
  status: {hard: {pods: "2"}, used: {pods: "1"}}
  row: ["pods: 1/2", ""]

- path: /apis/coordination.k8s.io/v1/namespaces/default/leases
  object: {spec: {holderIdentity: me}}
  invalid:
    - [{spec: {preferredHolder: you}}, 'spec.preferredHolder: Forbidden: may only be specified if `strategy` is defined']
    - [{spec: {leaseDurationSeconds: 0}}, 'spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0']
  row: [me]
  changes: [{spec: {renewTime: "2026-01-01T00:00:00.123456Z"}}]

- path: /apis/scheduling.k8s.io/v1/priorityclasses
  object: {value: 5}
  created: {preemptionPolicy: PreemptLowerPriority}
  invalid:
    - [{value: 2000000000}, 'value: Forbidden: maximum allowed value of a user defined priority is 1000000000']
  refused_changes:
    - [{value: 6}, 'value: Forbidden: may not be changed in an update.']

- path: /apis/node.k8s.io/v1/runtimeclasses
  object: {handler: a}
  invalid:
    - [{handler: A}, 'handler: Invalid value: "A"']
  refused_changes:
    - [{handler: b}, 'handler: Invalid value: "b": field is immutable']

- path: /apis/rbac.authorization.k8s.io/v1/namespaces/default/roles
  object: &role {rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
  invalid:
    - [{rules: [{apiGroups: [""], resources: [pods]}]}, 'rules[0].verbs: Required value: verbs must contain at least one value']

- path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  object: *role
  invalid:
    - [{rules: [{verbs: [get], resources: [pods]}]}, 'rules[0].apiGroups: Required value: resource rules must supply at least one api group']

- path: /apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings
  object: {roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: x}, subjects: [{kind: User, name: a}]}
  created: {subjects: [{apiGroup: rbac.authorization.k8s.io}]}
  invalid:
    - [{subjects: [{kind: Robot, name: a}]}, 'subjects[0].kind: Unsupported value: "Robot"']
  refused_changes:
    - [{roleRef: {name: other}}, 'roleRef: Invalid value']

- path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  object: {roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: x}}
  invalid:
    - [{roleRef: {kind: Role}}, 'roleRef.kind: Unsupported value: "Role"']
  refused_changes:
    - [{roleRef: {name: other}}, 'roleRef: Invalid value']

- path: /apis/events.k8s.io/v1/namespaces/default/events
  object:
    metadata: {name: new}
    eventTime: "2026-01-01T00:00:00.000000Z"
    type: Normal
    reason: Tested
    action: Test
    reportingController: example.com/a
    reportingInstance: b
    regarding: {kind: Pod, namespace: default, name: a}
  invalid:
    - [{action: null}, 'action: Required value']
  refused_changes:
    - [{reason: Other}, 'reason: Invalid value: "Other": field is immutable']

- path: /apis/certificates.k8s.io/v1/certificatesigningrequests
  object:
    spec:
      signerName: example.com/signer
      usages: [client auth]
      # lib/pki/testdata/jane.csr
      request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlJQ2ZUQ0NBV1VDQVFBd09ERU1NQW9HQTFVRUNnd0RaR1YyTVF3d0NnWURWUVFLREFOdmNITXhDekFKQmdOVgpCQW9NQW5GaE1RMHdDd1lEVlFRRERBUnFZVzVsTUlJQklqQU5CZ2txaGtpRzl3MEJBUUVGQUFPQ0FROEFNSUlCCkNnS0NBUUVBcmhZbStZeTdhd29WcjFjRjhxalZaQ05GTkhySC85Yk5DZWpQckxTYVVmRnVPNXhjSU1VRnBvMkwKRExpQklQUE5uaU10MWJoZUoxd3VMRXNBRVpXNDZlakl0SXRTbzZJWFJiNXZLOHpiUEJHM1hhSFdLRy9tcm5BNgpPVlFwd2hzWG9heTA1SDBlSGpBQU5ib0Z4d2dvQWtFejdVcHorczVaaG5CdVJHYytucUF1eFV6R2JBVHpsem9wCkx2ZFRIMXJKMTZ2OEplVlVmdk90cThwaVIzMktsY09iNEo4WEVTM2lGSUtDNkx3WUFxSStnbnB2K2tpeHMxSXAKZDhZWGRYQm9hek5OMlBkMU9DdktZL1pTQVB1NktpVlpiTGVCTm1Sa1g3YjlaZVF4NmtDRjVwdDdqS25leG9jSApkUFoyT1dkYWhPejZDNVAwSXZQV3kxNzRuMHI3SXdJREFRQUJvQUF3RFFZSktvWklodmNOQVFFTEJRQURnZ0VCCkFCSG4yNlAvVDFrY0l2YmU1eTBCd2FXbEdSZ3F2dk42T0xTd0Ezb3RWa1JDUm4vWVJucG9SWWpIWUl1Q3lGdlUKK2NYZ1FiWURaZXF5eXM3UEdXU0wycmt6NTZZcFptZUhlQUlnTGN2MnprVmxJdEZzdVN5VU13SWY0MHBldFhqMApDQVZIVGMvbzNDaXlCMlFRbzA0di96S09yaHRrQitOVnNUL3MvRk1wTWZZUVY2ZkU3ZWUwcHAzZFgvU2kzdzArClROdmJwRmRnUHJQZnNIMFBKdXJMa0lkTEZVMXYzR01SempRWE1PS2NLYWl1bW15TVhYK0xMTWMydXFrNm1zOUkKV3dNaHNRcWwzSlVhMkdXM21WRkZEZGJHSkJEMWl6ZGFmZmQ0dklXZ1BzS0U0Z3hveEgzYU1VbjMwSGdURnJjRQo5TjJZcWN5NG00M0tWQiswUys3eExyaz0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  created: {spec: {username: admin}}
  invalid:
    - [{spec: {usages: null}}, 'spec.usages: Required value']
    - [{spec: {expirationSeconds: 5}}, 'spec.expirationSeconds: Invalid value: 5: may not specify a duration less than 600 seconds']
  status: {conditions: [{type: Failed, status: "True"}]}
  refused_statuses:
    - [{conditions: []}, 'status.conditions: Forbidden: updates may not remove a condition of type "Failed"']
  row: [example.com/signer, admin, <none>, "Pending,Failed"]
