# Vault with its data in a claim, and two clients with different accounts.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: vault}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator"}
subjects: [{kind: ServiceAccount, name: vault, namespace: vault}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: vault}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: billing}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: vault}
data:
  server.hcl: |
    disable_mlock = true
    api_addr      = "http://vault:8200"
    cluster_addr  = "https://vault:8201"
    storage "raft" { path = "/data" }
    listener "tcp" {
      address     = ":8200"
      tls_disable = true
    }
  billing.hcl: |
    path "kv/billing" { capabilities = ["read"] }
---
apiVersion: v1
kind: Service
metadata: {name: vault}
spec: {selector: {app: vault}, ports: [{port: 8200}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: vault}
spec:
  serviceName: vault
  selector: {matchLabels: {app: vault}}
  template:
    metadata: {labels: {app: vault}}
    spec:
      serviceAccountName: vault
      securityContext: {runAsUser: 100, fsGroup: 1000}
      containers:
        - name: vault
          image: software/vault:1
          args: [server, -config=/config/server.hcl]
          env: [{name: VAULT_ADDR, value: "http://127.0.0.1:8200"}]
          # Ready once it is unsealed and active.
          readinessProbe: {httpGet: {path: /v1/sys/health, port: 8200}, periodSeconds: 1, timeoutSeconds: 10}
          volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /config}]
      volumes: [{name: config, configMap: {name: vault}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: billing}
spec:
  serviceAccountName: billing
  terminationGracePeriodSeconds: 1
  containers:
    - name: client
      image: software/vault:1
      command: [sleep, infinity]
      env: [{name: VAULT_ADDR, value: "http://vault:8200"}]
      volumeMounts: [{name: token, mountPath: /for-vault}]
  volumes: [{name: token, projected: {sources: [{serviceAccountToken: {path: token, audience: vault}}]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: stranger}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: client
      image: software/vault:1
      command: [sleep, infinity]
      env: [{name: VAULT_ADDR, value: "http://vault:8200"}]
      volumeMounts: [{name: token, mountPath: /for-vault}]
  volumes: [{name: token, projected: {sources: [{serviceAccountToken: {path: token, audience: vault}}]}}]
