# The writer's volume stays on its two machines, however long one is away.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: lasting}
provisioner: pool.fairlead.io
volumeBindingMode: WaitForFirstConsumer
parameters: {replicas: "2", rebuildAfter: never}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger, labels: {app: writer}}
spec:
  storageClassName: lasting
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 32Mi}}
---
# It gets a number from writer.rs, writes and syncs it, and then sends it back.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: writer, labels: {app: writer}}
spec:
  replicas: 1
  serviceName: writer
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      volumes: [{name: v, persistentVolumeClaim: {claimName: ledger}}]
      containers:
        - name: a
          image: "test/busybox:1"
          command: [/busybox, nc, "198.18.10.254", "9100", -e, /busybox, sh, -ec]
          args: ['while read n; do echo " $n." >> /data/log; sync /data/log; echo $n; done']
          volumeMounts: [{name: v, mountPath: /data}]
