apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local}
provisioner: local.fairlead.io
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: containerd}
handler: containerd
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database}
spec:
  selector: {matchLabels: {app: database}}
  template:
    metadata: {labels: {app: database}}
    spec:
      schedulerName: second
      securityContext: {runAsUser: 999, fsGroup: 999}
      containers:
        - name: postgres
          image: 192.0.2.1:5000/postgres:1
          command:
            - sh
            - -ec
            - |
              [ -d $PGDATA ] || initdb
              chmod 700 $PGDATA
              exec postgres -k /data -c shared_buffers=16MB
          env:
            - {name: PGDATA, value: /data/postgres}
            - {name: PGHOST, value: /data}
            - {name: TZ, value: UTC}
          resources: {limits: {memory: 256Mi}}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: local
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 256Mi}}
---
# Its first process ignores SIGTERM.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: embedded}
spec:
  selector: {matchLabels: {app: embedded}}
  template:
    metadata: {labels: {app: embedded}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: a
          image: 192.0.2.1:5000/busybox:1
          command: [sh, -c, exec sleep 1d]
          resources: {limits: {memory: 64Mi, cpu: 500m}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: containerd}
spec:
  selector: {matchLabels: {app: containerd}}
  template:
    metadata: {labels: {app: containerd}}
    spec:
      runtimeClassName: containerd
      containers:
        - name: a
          image: 192.0.2.1:5000/busybox:1
          resources: {limits: {memory: 64Mi, cpu: 500m}}
