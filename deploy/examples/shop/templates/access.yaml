apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-web
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-web
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-web
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-web}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-web, namespace: {{ .Release.Namespace }}}
---
# Anybody may reach the web port, and nothing else of these pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-web
spec:
  podSelector:
    matchLabels:
      {{- include "shop.labels" (list . "web") | nindent 6 }}
  ingress:
    - ports: [{port: http}]
---
# Only the release's own pods may reach the database.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-db
spec:
  podSelector:
    matchLabels:
      {{- include "shop.labels" (list . "db") | nindent 6 }}
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ .Release.Name }}
      ports: [{port: redis}]
