# Argo CD without its web server, and a git server whose repository holds the ConfigMap `source`.
# The definitions accept any field: only the names and the missing subresource matter to Argo CD.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: applications.argoproj.io}
spec:
  group: argoproj.io
  scope: Namespaced
  names: {kind: Application, plural: applications}
  versions:
    - {name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: appprojects.argoproj.io}
spec:
  group: argoproj.io
  scope: Namespaced
  names: {kind: AppProject, plural: appprojects}
  versions:
    - {name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: controller, namespace: argocd}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: controller}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm, labels: {app.kubernetes.io/part-of: argocd}}
---
apiVersion: v1
kind: Secret
metadata: {name: argocd-secret, labels: {app.kubernetes.io/part-of: argocd}}
stringData: {server.secretkey: not-so-secret}
---
apiVersion: v1
kind: Service
metadata: {name: sources}
spec:
  selector: {app: sources}
  ports: [{name: git, port: 9418}, {name: redis, port: 6379}, {name: repo-server, port: 8081}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sources}
spec:
  selector: {matchLabels: {app: sources}}
  template:
    metadata: {labels: {app: sources}}
    spec:
      securityContext: {runAsUser: 999}
      containers:
        - name: git
          image: software/argocd:1
          workingDir: /git
          command: [sh, -ec]
          args:
            - |
              git init --initial-branch main store
              git -C store --work-tree /source add store.yaml
              git -C store -c user.name=Jane -c user.email=jane@example.com commit -m first
              exec git-daemon --export-all --base-path=/git
          readinessProbe: {tcpSocket: {port: 9418}, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts: [{name: git, mountPath: /git}, {name: source, mountPath: /source/store.yaml, subPath: store.yaml}]
        - name: redis
          image: software/argocd:1
          command: [redis-server, --save, "", --protected-mode, "no"]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 2, timeoutSeconds: 10}
        - name: repo-server
          image: software/argocd:1
          args: [--redis=localhost:6379]
          env: [{name: ARGOCD_BINARY_NAME, value: argocd-repo-server}, {name: ARGOCD_GPG_ENABLED, value: "false"}]
          readinessProbe: {httpGet: {path: /healthz, port: 8084}, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: git, emptyDir: {}}, {name: tmp, emptyDir: {}}, {name: source, configMap: {name: source}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller}
spec:
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      serviceAccountName: controller
      securityContext: {runAsUser: 999}
      containers:
        - name: controller
          image: software/argocd:1
          args: [--redis=sources:6379, --repo-server=sources:8081, --persist-resource-health]
          env: [{name: ARGOCD_BINARY_NAME, value: argocd-application-controller}]
          readinessProbe: {httpGet: {path: /healthz, port: 8082}, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}]
