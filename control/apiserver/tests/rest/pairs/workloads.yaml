# See ../pairs.rs for the meaning of the keys.
- path: /apis/apps/v1/namespaces/default/deployments
  object: &workload
    spec:
      selector: {matchLabels: {app: a}}
      template: &template {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: i}]}}
  created: {metadata: {generation: 1}, spec: {replicas: 1, strategy: {rollingUpdate: {maxSurge: 25%}}}}
  invalid:
    - &negative_replicas [{spec: {replicas: -1}}, 'spec.replicas: Invalid value: -1: must be greater than or equal to 0']
    - &unselected
      - {spec: {selector: {matchLabels: {app: b}}}}
      - 'spec.template.metadata.labels: Invalid value: {"app":"a"}: `selector` does not match template `labels`'
    - &restarts
      - {spec: {template: {spec: {restartPolicy: Never}}}}
      - 'spec.template.spec.restartPolicy: Unsupported value: "Never": supported values: "Always"'
    - [{spec: {strategy: {rollingUpdate: {maxUnavailable: 101%}}}}, 'spec.strategy.rollingUpdate.maxUnavailable: Invalid value: "101%": must not be greater than 100%']
    - [{spec: {strategy: {type: Slow}}}, 'spec.strategy: Unsupported value: {"type":"Slow"}: supported values: "Recreate", "RollingUpdate"']
    - [{spec: {template: {metadata: {annotations: {"a b": c}}}}}, 'spec.template.annotations: Invalid value: "a b"']
    - [{spec: {minReadySeconds: 700}}, 'spec.progressDeadlineSeconds: Invalid value: 600: must be greater than minReadySeconds']
  refused_changes:
    - &new_selector
      - {spec: {selector: {matchLabels: {b: c}}, template: {metadata: {labels: {b: c}}}}}
      - 'spec.selector: Invalid value: {"matchLabels":{"app":"a","b":"c"}}: field is immutable'
  status: {replicas: 1, readyReplicas: 1}
  row: [1/1, 0, 0, c, i, app=a]
  changes: [{spec: {replicas: 2}, metadata: {generation: 2}}]

- path: /apis/apps/v1/namespaces/default/replicasets
  object: *workload
  invalid:
    - *negative_replicas
    - *unselected
    - [{spec: {template: {spec: {activeDeadlineSeconds: 1}}}}, 'spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in ReplicaSet is not Supported']
  refused_changes: [*new_selector]
  status: {replicas: 1}
  refused_statuses:
    - [{readyReplicas: 2}, 'status.readyReplicas: Invalid value: 2: cannot be greater than status.replicas']
  row: [1, 1, 0, c, i, app=a]

- path: /api/v1/namespaces/default/replicationcontrollers
  object: {spec: {template: *template}}
  created: {metadata: {labels: {app: a}, generation: 1}, spec: {replicas: 1, selector: {app: a}}, status: {replicas: 0}}
  invalid:
    - *negative_replicas
    - *restarts
    - [{spec: {template: null}}, 'spec.template: Required value']
    - [{spec: {template: {metadata: null}}}, 'spec.selector: Required value']
    - [{spec: {selector: {app: b}}}, 'spec.template.metadata.labels: Invalid value: {"app":"a"}: `selector` does not match']
  status: {replicas: 2, readyReplicas: 1}
  refused_statuses:
    - [{readyReplicas: 3}, 'status.readyReplicas: Invalid value: 3: cannot be greater than status.replicas']
    - [{availableReplicas: 2}, 'status.availableReplicas: Invalid value: 2: cannot be greater than readyReplicas']
  row: [1, 2, 1, c, i, app=a]
  changes: [{spec: {selector: {b: c}, template: {metadata: {labels: {b: c}}}}, metadata: {generation: 2}}]

- path: /apis/apps/v1/namespaces/default/daemonsets
  object: *workload
  created:
    spec: {revisionHistoryLimit: 10, updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1, maxSurge: 0}}}
    status: {desiredNumberScheduled: 0}
  invalid:
    - *unselected
    - *restarts
    - [{spec: {selector: {matchLabels: null}}}, 'spec.selector: Invalid value: {}: empty selector is invalid for daemonset']
    - [{spec: {updateStrategy: {type: Later}}}, 'spec.updateStrategy: Unsupported value: {"type":"Later"}: supported values: "RollingUpdate", "OnDelete"']
    - [{spec: {updateStrategy: {rollingUpdate: {maxSurge: 1}}}}, 'spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero']
    - [{spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}}, 'spec.updateStrategy.rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0']
    - [{spec: {updateStrategy: {rollingUpdate: {maxUnavailable: half}}}}, 'spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: "half": a valid percent string']
  refused_changes: [*new_selector]
  status: {desiredNumberScheduled: 3, numberReady: 2, collisionCount: 1}
  refused_statuses:
    - [{numberReady: -1}, 'status.numberReady: Invalid value: -1: must be greater than or equal to 0']
    - [{collisionCount: 0}, 'status.collisionCount: Invalid value: 0: cannot be decremented']
  row: [3, 0, 2, 0, 0, <none>, c, i, app=a]
  changes: [{spec: {minReadySeconds: 5}, metadata: {generation: 2}}]

- path: /apis/apps/v1/namespaces/default/statefulsets
  object:
    spec:
      selector: {matchLabels: {app: a}}
      template: {metadata: {labels: {app: a}}, spec: {containers: [{name: c, image: i, volumeMounts: [{name: data, mountPath: /d}]}]}}
      volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  created:
    spec:
      replicas: 1
      podManagementPolicy: OrderedReady
      updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
      persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
      volumeClaimTemplates: [{kind: PersistentVolumeClaim, spec: {volumeMode: Filesystem}, status: {phase: Pending}}]
  invalid:
    - *negative_replicas
    - *unselected
    - [{metadata: {name: a.b}}, 'metadata.name: Invalid value: "a.b"']
    - [{spec: {podManagementPolicy: Random}}, "spec.podManagementPolicy: Invalid value: \"Random\": must be 'OrderedReady' or 'Parallel'"]
    - [{spec: {updateStrategy: {type: OnDelete, rollingUpdate: {}}}}, "spec.updateStrategy.rollingUpdate: Invalid value: {}: only allowed for updateStrategy 'RollingUpdate'"]
    - [{spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}}, 'spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: 0: cannot be 0']
    - [{spec: {ordinals: {start: -1}}}, 'spec.ordinals.start: Invalid value: -1']
    - [{spec: {serviceName: a.b}}, 'spec.serviceName: Invalid value: "a.b"']
    - [{spec: {persistentVolumeClaimRetentionPolicy: {whenScaled: Keep}}}, 'spec.persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: "Keep"']
    - [{spec: {volumeClaimTemplates: [{metadata: {name: data}}]}}, 'spec.volumeClaimTemplates[0].spec.resources[storage]: Required value']
    - [{spec: {volumeClaimTemplates: null}}, 'spec.template.spec.containers[0].volumeMounts[0].name: Not found: "data"']
  refused_changes:
    - [{spec: {serviceName: other}}, "spec: Forbidden: updates to statefulset spec for fields other than 'replicas'"]
    - [{spec: {podManagementPolicy: Parallel}}, 'spec: Forbidden: updates to statefulset spec']
  status: {replicas: 1, readyReplicas: 1}
  refused_statuses:
    - [{updatedReplicas: 2}, 'status.updatedReplicas: Invalid value: 2: cannot be greater than status.replicas']
  row: [1/1, c, i]
  changes: [{spec: {replicas: 3, ordinals: {start: 1}}, metadata: {generation: 2}}]

- path: /apis/apps/v1/namespaces/default/controllerrevisions
  object: {data: {a: b}, revision: 1}
  invalid:
    - [{revision: -1}, 'revision: Invalid value: -1']
  refused_changes:
    - [{data: {a: c}}, 'data: Invalid value: {"a":"c"}: field is immutable']
  changes: [{revision: 2}]

- path: /apis/policy/v1/namespaces/default/poddisruptionbudgets
  object: {spec: {minAvailable: 50%, selector: {matchLabels: {app: a}}}}
  created: {metadata: {generation: 1}, status: {disruptionsAllowed: 0}}
  invalid:
    - [{spec: {maxUnavailable: 1}}, 'spec: Invalid value: {"maxUnavailable":1,"minAvailable":"50%","selector":{"matchLabels":{"app":"a"}}}: minAvailable and maxUnavailable cannot be both set']
    - [{spec: {minAvailable: 101%}}, 'spec.minAvailable: Invalid value: "101%": must not be greater than 100%']
    - [{spec: {minAvailable: -1}}, 'spec.minAvailable: Invalid value: -1: must be greater than or equal to 0']
    - [{spec: {unhealthyPodEvictionPolicy: Never}}, 'spec.unhealthyPodEvictionPolicy: Unsupported value: "Never": supported values: "AlwaysAllow", "IfHealthyBudget"']
    - [{spec: {selector: {matchExpressions: [{key: a, operator: In}]}}}, 'spec.selector.matchExpressions[0].values: Required value']
  status: {disruptionsAllowed: 2}
  refused_statuses:
    - [{expectedPods: -1}, 'status.expectedPods: Invalid value: -1']
    - [{conditions: [{type: A, status: "True", lastTransitionTime: "2026-01-01T00:00:00Z"}]}, 'status.conditions[0].reason: Required value']
  row: [50%, N/A, 2]
  changes: [{spec: {minAvailable: 1}, metadata: {generation: 2}}]

- path: /apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers
  object: {spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}, maxReplicas: 5, behavior: {}}}
  created:
    spec:
      minReplicas: 1
      metrics: [{type: Resource, resource: {name: cpu, target: {averageUtilization: 80}}}]
      behavior: {scaleUp: {policies: [{type: Pods, value: 4}, {type: Percent, value: 100}]}, scaleDown: {selectPolicy: Max}}
  invalid:
    - [{spec: {maxReplicas: null}}, 'spec.maxReplicas: Required value: must be set and greater than 0']
    - [{spec: {minReplicas: -1}}, 'spec.minReplicas: Invalid value: -1: must be greater than or equal to 0']
    - [{spec: {minReplicas: 6}}, 'spec.maxReplicas: Invalid value: 5: must be greater than or equal to `minReplicas`']
    - [{spec: {scaleTargetRef: {name: null}}}, 'spec.scaleTargetRef.name: Required value']
    - [{spec: {scaleTargetRef: {apiVersion: v1}}}, 'spec.scaleTargetRef.apiVersion: Invalid value: "v1": apiVersion must specify API group']
    - [{spec: {metrics: [{type: Pods}]}}, 'spec.metrics[0].pods: Required value: must populate information for the given metric source']
    - [{spec: {metrics: [{type: Pods, pods: {metric: {name: a}, target: {type: Value}}}]}}, 'spec.metrics[0].pods.target.averageValue: Required value: must specify a positive target averageValue']
    - [{spec: {metrics: [{type: External, external: {metric: {name: a}, target: {type: Value, value: "0"}}}]}}, 'spec.metrics[0].external.target.value: Invalid value: "0": must be positive']
    - [{spec: {metrics: [{type: Resource, resource: {name: cpu, target: {type: Value}}, pods: {}}]}}, 'spec.metrics[0].pods: Forbidden: must populate the given metric source only']
    - [{spec: {behavior: {scaleUp: {stabilizationWindowSeconds: 3601}}}}, 'spec.behavior.scaleUp.stabilizationWindowSeconds: Invalid value: 3601: must be less than or equal to 3600']
    - [{spec: {behavior: {scaleDown: {policies: []}}}}, 'spec.behavior.scaleDown.policies: Required value: must specify at least one Policy']
  status: {currentReplicas: 2, currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageUtilization: 7}}}]}
  refused_statuses:
    - [{desiredReplicas: -1}, 'status.desiredReplicas: Invalid value: -1']
  row: [Deployment/a, "cpu: 7%/80%", "1", 5, 2]
  changes: [{spec: {maxReplicas: 9}}]
