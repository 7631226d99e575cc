# The old cluster's objects, beside a Helm release. Those with the label `stays` must not be copied.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
- {apiVersion: v1, kind: Namespace, metadata: {name: metallb-system, labels: &stays {stays: "true"}}}
- apiVersion: v1
  kind: Node
  metadata: {name: node-1, labels: {kubernetes.io/hostname: node-1, stays: "true"}}
  status: {addresses: [{type: InternalIP, address: 192.0.2.21}]}

# What k3s, kubeadm and MetalLB install.
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: kube-proxy, namespace: kube-system, labels: *stays}
  spec: &daemon
    selector: {matchLabels: *stays}
    template: {metadata: {labels: *stays}, spec: {tolerations: [{operator: Exists}], containers: [{name: c, image: none}], nodeSelector: {on-no: node}}}
- {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: svclb-traefik-1a2b3c4d, namespace: kube-system, labels: *stays}, spec: *daemon}
- {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: speaker, namespace: metallb-system, labels: *stays}, spec: *daemon}
- apiVersion: v1
  kind: Service
  metadata: {name: kube-dns, namespace: kube-system, labels: *stays}
  spec: {clusterIP: 10.43.0.10, selector: {k8s-app: kube-dns}, ports: [{port: 53, protocol: UDP}]}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: kubeadm-config, namespace: kube-system, labels: *stays}}
- {apiVersion: v1, kind: Secret, metadata: {name: node-1.node-password.k3s, namespace: kube-system, labels: *stays}}
- apiVersion: v1
  kind: Secret
  type: bootstrap.kubernetes.io/token
  metadata: {name: bootstrap-token-abcdef, namespace: kube-system, labels: *stays}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: local-path, labels: *stays}
  provisioner: rancher.io/local-path
  volumeBindingMode: WaitForFirstConsumer
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: ipaddresspools.metallb.io, labels: *stays}
  spec:
    group: metallb.io
    scope: Namespaced
    names: {kind: IPAddressPool, plural: ipaddresspools}
    versions: &versions [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
- apiVersion: v1
  kind: Service
  metadata: {name: traefik, namespace: kube-system}
  spec: {type: LoadBalancer, selector: {app: traefik}, ports: [{port: 443}]}

# The team's own.
- {apiVersion: v1, kind: Secret, metadata: {name: sealed-secrets-key, namespace: kube-system}, stringData: {key: precious}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: databases.example.com}
  spec: {group: example.com, scope: Namespaced, names: {kind: Database, plural: databases}, versions: *versions}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: ci, namespace: shop}}
- apiVersion: v1
  kind: Secret
  type: kubernetes.io/service-account-token
  metadata: {name: a-token, namespace: shop, annotations: {kubernetes.io/service-account.name: ci}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: ci, namespace: shop}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
  subjects: [{kind: ServiceAccount, name: ci, namespace: shop}]
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: db, namespace: shop}
  spec:
    selector: {matchLabels: {app: db}}
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
    template:
      metadata: {labels: {app: db}}
      spec:
        securityContext: {runAsUser: 999}
        containers: [{name: db, image: "debian:12", command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]
    volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: local-path, accessModes: &once [ReadWriteOnce], resources: &small {requests: {storage: 16Mi}}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: pvc-1, labels: *stays, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
  spec:
    storageClassName: local-path
    accessModes: *once
    capacity: {storage: 16Mi}
    claimRef: {namespace: shop, name: data-db-0}
    local: {path: $PWD/storage}
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]}]}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: shared}
  spec: {accessModes: *once, capacity: {storage: 1Gi}, nfs: {server: 192.0.2.20, path: /shared}}
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: shared, namespace: shop}, spec: {accessModes: *once, resources: *small}}
- {apiVersion: v1, kind: Service, metadata: {name: outside, namespace: shop}, spec: {type: NodePort, ports: [{port: 5432}]}}
- {apiVersion: v1, kind: Endpoints, metadata: {name: outside, namespace: shop}, subsets: [{addresses: [{ip: 192.0.2.71}], ports: [{port: 5432}]}]}
- {apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}, spec: {clusterIP: None, selector: {app: db}}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: pending, namespace: shop}
  spec: &job {template: {spec: &short {restartPolicy: Never, containers: [{name: c, image: "debian:12", command: [sleep, "0"]}]}}}
- {apiVersion: batch/v1, kind: Job, metadata: {name: migrated, namespace: shop, labels: *stays}, spec: {<<: *job, completions: 0}}
- {apiVersion: batch/v1, kind: CronJob, metadata: {name: yearly, namespace: shop}, spec: {schedule: "@yearly", jobTemplate: {spec: *job}}}
- {apiVersion: v1, kind: Pod, metadata: {name: bare, namespace: shop}, spec: *short}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: web, namespace: shop}
  spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: db, namespace: shop}, spec: {podSelector: {matchLabels: {app: db}}}}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: db, namespace: shop}, spec: {minAvailable: 1, selector: {matchLabels: {app: db}}}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: {name: db, namespace: shop}
  spec: {maxReplicas: 1, scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}}
- {apiVersion: v1, kind: ResourceQuota, metadata: {name: pods, namespace: shop}, spec: {hard: {count/cronjobs.batch: "5"}}}
