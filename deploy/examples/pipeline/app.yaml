# The application, and the account that may build and change it. Its pods start after the first push.
# The Service comes first, so that the pods get its readiness gate.
apiVersion: v1
kind: Service
metadata: {name: app, namespace: pipeline}
spec:
  type: LoadBalancer
  selector: {app: app}
  ports:
    - {name: http, port: 80, targetPort: 8080}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: pipeline}
spec:
  replicas: 2
  # An old pod stays until a new one has been ready for 3 s.
  minReadySeconds: 3
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app}
    spec:
      imagePullSecrets:
        - name: registry-login
      containers:
        - name: app
          # The Trigger replaces this.
          image: 10.96.0.50:5000/app:unbuilt
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /healthz, port: 8080}
            periodSeconds: 1
          resources:
            requests: {cpu: 50m, memory: 16Mi}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: deployer, namespace: pipeline}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: deployer, namespace: pipeline}
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: [create]}
  - {apiGroups: [apps], resources: [deployments], resourceNames: [app], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: deployer, namespace: pipeline}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: deployer}
subjects:
  - {kind: ServiceAccount, name: deployer, namespace: pipeline}
