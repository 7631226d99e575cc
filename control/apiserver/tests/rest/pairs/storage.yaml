# See ../pairs.rs for the meaning of the keys.
- path: /api/v1/persistentvolumes
  object: {spec: {accessModes: [ReadOnlyMany, ReadWriteOnce], capacity: {storage: 1024Mi}, hostPath: {path: /a}}}
  created: {spec: {persistentVolumeReclaimPolicy: Retain, volumeMode: Filesystem, hostPath: {type: ""}}, status: {phase: Pending}, metadata: {finalizers: [kubernetes.io/pv-protection]}}
  outlives_deletion: true
  invalid:
    - [{spec: {accessModes: null}}, 'spec.accessModes: Required value']
    - [{spec: {accessModes: [Any]}}, 'spec.accessModes: Unsupported value: "Any": supported values: "ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"']
    - [{spec: {accessModes: [ReadWriteOnce, ReadWriteOncePod]}}, 'spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes']
    - [{spec: {capacity: {storage: "0"}}}, 'spec.capacity[storage]: Invalid value: "0": must be greater than zero']
    - [{spec: {capacity: {cpu: "1"}}}, 'spec.capacity: Unsupported value']
    - [{spec: {hostPath: null}}, 'spec: Required value: must specify a volume type']
    - [{spec: {nfs: {server: a, path: /b}}}, 'spec.nfs: Forbidden: may not specify more than 1 volume type']
    - [{spec: {hostPath: {path: /a/../b}}}, "spec.hostPath.path: Invalid value: \"/a/../b\": must not contain '..'"]
    - [{spec: {hostPath: {path: /}, persistentVolumeReclaimPolicy: Recycle}}, "spec.persistentVolumeReclaimPolicy: Forbidden: may not be 'recycle' for a hostPath mount of '/'"]
    - [{spec: {hostPath: null, local: {path: /a}}}, 'spec.nodeAffinity: Required value: Local volume requires node affinity']
    - [{spec: {nodeAffinity: {required: {}}}}, 'spec.nodeAffinity.required.nodeSelectorTerms: Required value']
    - [{spec: {hostPath: null, nfs: {server: a, path: b}}}, 'spec.nfs.path: Invalid value: "b": must be an absolute path']
    - [{spec: {hostPath: null, csi: {driver: a}}}, 'spec.csi.volumeHandle: Required value']
    - [{spec: {hostPath: null, csi: {driver: a, volumeHandle: b, nodeExpandSecretRef: {name: c}}}}, 'spec.csi.nodeExpandSecretRef.namespace: Required value']
    - [{spec: {hostPath: null, iscsi: {targetPortal: a, iqn: iqn.b}}}, 'spec.iscsi.iqn: Invalid value: "iqn.b": must be valid format']
    - [{spec: {hostPath: null, fc: {targetWWNs: [a]}}}, 'spec.fc.lun: Required value: lun is required if targetWWNs is specified']
    - [{spec: {volumeAttributesClassName: a}}, 'spec.csi: Required value: has to be specified when using volumeAttributesClassName']
  refused_changes:
    - [{spec: {hostPath: {path: /b}}}, 'spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation']
    - [{spec: {volumeMode: Block}}, 'volumeMode: Invalid value: "Block": field is immutable']
  status: {phase: Available, reason: Tested}
  row: [1Gi, "RWO,ROX", Retain, Available, "", "", <unset>, Tested, Filesystem]
  changes: [{spec: {capacity: {storage: 2Gi}, claimRef: {namespace: a, name: b}}}]

- path: /apis/storage.k8s.io/v1/storageclasses
  object: {provisioner: example.com/disk}
  created: {reclaimPolicy: Delete, volumeBindingMode: Immediate}
  invalid:
    - [{provisioner: null}, 'provisioner: Required value']
  refused_changes:
    - [{provisioner: other}, 'provisioner: Invalid value: "other": field is immutable']
  changes: [{allowVolumeExpansion: true}]

- path: /api/v1/namespaces/default/persistentvolumeclaims
  object:
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 1Gi}}
      volumeName: v
      dataSource: {kind: PersistentVolumeClaim, name: a}
  created: {spec: {volumeMode: Filesystem, dataSourceRef: {name: a}}, status: {phase: Pending}}
  outlives_deletion: true
  invalid:
    - [{spec: {accessModes: null}}, 'spec.accessModes: Required value: at least 1 access mode is required']
    - [{spec: {resources: null}}, 'spec.resources[storage]: Required value']
    - [{spec: {resources: {requests: {storage: "-1"}}}}, 'spec.resources[storage]: Invalid value: "-1": must be greater than zero']
    - [{spec: {volumeMode: Tape}}, 'spec.volumeMode: Unsupported value: "Tape": supported values: "Block", "Filesystem"']
    - [{spec: {dataSourceRef: {kind: PersistentVolumeClaim, name: b}}}, 'spec: Invalid value: "spec.dataSource": must match dataSourceRef']
    - [{spec: {dataSource: null, dataSourceRef: {kind: Pod, name: b}}}, "spec.dataSourceRef: Invalid value: \"Pod\": must be 'PersistentVolumeClaim' when referencing the default apiGroup"]
  refused_changes:
    - [{spec: {volumeName: w}}, 'spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims']
    - [{spec: {resources: {requests: {storage: 2Gi}}}}, 'spec: Forbidden: spec is immutable after creation']
  status: {phase: Bound, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}}
  refused_statuses:
    - [{capacity: {storage: "-1"}}, 'status.capacity[storage]: Invalid value: -1: must be a valid resource quantity']
    - [{allocatedResources: {cpu: "1"}}, 'status.allocatedResources: Unsupported value: "cpu": supported values: "storage"']
  row: [Bound, v, 1Gi, RWO, "", <unset>, Filesystem]
  changes:
    - {spec: {storageClassName: x, volumeAttributesClassName: gold}}
    - {spec: {resources: {requests: {storage: 3Gi}}}}
    - {spec: {resources: {requests: {storage: 2Gi}}}}

- path: /apis/storage.k8s.io/v1/csidrivers
  created: {spec: {attachRequired: true, fsGroupPolicy: ReadWriteOnceWithFSType, volumeLifecycleModes: [Persistent]}}
  invalid:
    - [{spec: {fsGroupPolicy: All}}, 'spec.fsGroupPolicy: Unsupported value: "All"']
    - [{spec: {volumeLifecycleModes: [Short]}}, 'spec.volumeLifecycleModes: Unsupported value: "Short": supported values: "Persistent", "Ephemeral"']
    - [{spec: {tokenRequests: [{audience: a}, {audience: a}]}}, 'spec.tokenRequests[1].audience: Duplicate value: "a"']
    - [{spec: {tokenRequests: [{audience: a, expirationSeconds: 5}]}}, 'spec.tokenRequests[0].expirationSeconds: Invalid value: 5: may not specify a duration less than 10 minutes']
  refused_changes:
    - [{spec: {attachRequired: false}}, 'spec.attachedRequired: Invalid value: false: field is immutable']
    - [{spec: {volumeLifecycleModes: [Ephemeral]}}, 'spec.volumeLifecycleModes: Invalid value: ["Ephemeral"]: field is immutable']
  row: [true, false, false, <unset>, false, Persistent]
  changes: [{spec: {podInfoOnMount: true}}]

- path: /apis/storage.k8s.io/v1/csinodes
  object: {spec: {drivers: [{name: a, nodeID: b}]}}
  invalid:
    - [{spec: {drivers: [{name: a}]}}, 'spec.drivers[0].nodeID: Required value']
    - [{spec: {drivers: [{name: a, nodeID: b}, {name: a, nodeID: c}]}}, 'spec.drivers[1].name: Duplicate value: "a"']
  refused_changes:
    - [{spec: {drivers: [{name: a, nodeID: c}]}}, 'spec.drivers: Invalid value: {"name":"a","nodeID":"c"}: field is immutable']
  row: [1]
  changes: [{spec: {drivers: [{name: a, nodeID: b, allocatable: {count: 3}}]}}]

- path: /apis/storage.k8s.io/v1/namespaces/default/csistoragecapacities
  object: {storageClassName: a}
  invalid:
    - [{storageClassName: null}, 'storageClassName: Invalid value: "": a lowercase RFC 1123 subdomain']
    - [{capacity: "-1"}, 'capacity: Invalid value: "-1": must be greater than or equal to 0']
  refused_changes:
    - [{storageClassName: b}, 'storageClassName: Invalid value: "b": field is immutable']
    - [{nodeTopology: {}}, 'nodeTopology: Invalid value: {}: field is immutable']
  row: [a, <unset>]
  changes: [{capacity: 1Ti}]

- path: /apis/storage.k8s.io/v1/volumeattachments
  object: {spec: {attacher: a, nodeName: b, source: {persistentVolumeName: c}}}
  created: {status: {attached: false}}
  invalid:
    - [{spec: {attacher: null}}, 'spec.attacher: Required value']
    - [{spec: {source: null}}, 'spec.source: Required value: must specify exactly one of inlineVolumeSpec and persistentVolumeName']
    - [{spec: {source: {persistentVolumeName: null, inlineVolumeSpec: {}}}}, 'spec.source.inlineVolumeSpec.csi: Required value: has to be specified in the context of inline volumes']
  refused_changes:
    - [{spec: {nodeName: other}}, 'spec: Invalid value: {"attacher":"a","nodeName":"other","source":{"persistentVolumeName":"c"}}: field is immutable']
  status: {attached: true}
  refused_statuses:
    - [{attachError: {errorCode: -1}}, 'status.attachError.errorCode: Invalid value: -1: must be between 0 and 2147483647, inclusive']
  row: [a, c, b, true]

- path: /apis/storage.k8s.io/v1/volumeattributesclasses
  object: {driverName: a, parameters: {b: c}}
  invalid:
    - [{driverName: null}, 'driverName: Required value']
    - [{parameters: null}, 'parameters: Required value: must contain at least one key/value pair']
  refused_changes:
    - [{parameters: {b: d}}, 'parameters: Forbidden: updates to parameters are forbidden.']
  row: [a]

- path: /apis/net.fairlead.io/v1alpha1/namespaces/default/volumebackups
  object: {spec: {secretName: backup, destination: {s3: {url: "https://s3.example/bucket"}}}}
  invalid:
    - [{spec: {keep: {last: 0}}}, 'spec.keep.last: Invalid value: 0']
  status: {claims: [{name: data}]}

- path: /apis/net.fairlead.io/v1alpha1/namespaces/default/volumebackupruns
  object: {spec: {volumeBackupName: nightly, claimName: data}}
  row: [data, Backup, Running, <none>, <none>]
  invalid:
    - [{spec: {path: /a}}, 'spec.path: Forbidden']
  refused_changes:
    - [{spec: {claimName: other}}, 'spec.claimName: Invalid value']
  status: {phase: Running}

- path: /apis/net.fairlead.io/v1alpha1/storagepools
  object: {spec: {overcommitPercent: 150}}
  invalid:
    - [{spec: {overcommitPercent: 0}}, 'spec.overcommitPercent: Invalid value: 0']
  status: {sizeBytes: 1024}

- path: /apis/net.fairlead.io/v1alpha1/poolvolumes
  object: {spec: {nodes: [a, b], sizeBytes: 1024, port: 28000}}
  invalid:
    - [{spec: {nodes: [a]}}, 'spec.nodes: Invalid value']
  refused_changes:
    - [{spec: {port: 28001}}, 'spec.port']
  status: {epoch: 1}
