apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: monitoring-prometheus}
rules:
  - {verbs: [get], nonResourceURLs: [/metrics, /metrics/state, /metrics/targets]}
  - {verbs: [get], apiGroups: [""], resources: [nodes/metrics]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: monitoring-prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: monitoring-prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
