# What git holds. Argo CD applies the Namespace and its workloads first, then our kinds by their names: so the Vpc comes last.
apiVersion: v1
kind: Namespace
metadata: {name: store, labels: {net.fairlead.io/vpc: store}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "fairlead/hello:0.1"}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: net.fairlead.io/v1alpha1
kind: Subnet
metadata: {name: front}
spec: {vpc: store, cidrs: [10.40.1.0/24]}
---
apiVersion: net.fairlead.io/v1alpha1
kind: Vpc
metadata: {name: store}
spec: {cidrs: [10.40.0.0/16]}
