apiVersion: policy.networking.k8s.io/v1alpha2
kind: ClusterNetworkPolicy
metadata: {name: by-name}
spec:
  tier: Admin
  priority: 1
  subject: {namespaces: {matchLabels: {kubernetes.io/metadata.name: shop}}}
  egress:
    - action: Accept
      to: [{domainNames: [client.example.org]}]
    - action: Deny
      to: [{networks: [0.0.0.0/0]}]
      protocols: [{tcp: {destinationPort: {number: 8088}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sleeper}
spec:
  selector: {matchLabels: {app: sleeper}}
  template:
    metadata: {labels: {app: sleeper}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: "fairlead/hello:0.1"}]
---
apiVersion: v1
kind: Service
metadata:
  name: sleeper
  annotations: {net.fairlead.io/sleep-after: 1s}
spec:
  type: NodePort
  selector: {app: sleeper}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
