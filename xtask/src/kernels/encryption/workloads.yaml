# A client on node a and a server on node b, in the default VPC and in a tenant's.
# They stay while their agent is down, however long that takes.
apiVersion: net.fairlead.io/v1alpha1
kind: Vpc
metadata: {name: tenant}
spec: {cidrs: [10.0.0.0/16]}
---
apiVersion: net.fairlead.io/v1alpha1
kind: Subnet
metadata: {name: tenant}
spec: {vpc: tenant, cidrs: [10.0.1.0/24]}
---
apiVersion: v1
kind: Namespace
metadata: {name: tenant, labels: {net.fairlead.io/vpc: tenant}}
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: default, labels: {app: client}}
spec:
  nodeName: a
  tolerations: [{operator: Exists}]
  containers: [{name: hello, image: "fairlead/hello:0.1"}]
---
apiVersion: v1
kind: Pod
metadata: {name: server, namespace: default, labels: {app: server}}
spec:
  nodeName: b
  tolerations: [{operator: Exists}]
  containers: [{name: hello, image: "fairlead/hello:0.1"}]
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: tenant, labels: {app: client}}
spec:
  nodeName: a
  tolerations: [{operator: Exists}]
  containers: [{name: hello, image: "fairlead/hello:0.1"}]
---
apiVersion: v1
kind: Pod
metadata: {name: server, namespace: tenant, labels: {app: server}}
spec:
  nodeName: b
  tolerations: [{operator: Exists}]
  containers: [{name: hello, image: "fairlead/hello:0.1"}]
---
apiVersion: v1
kind: Service
metadata: {name: direct, namespace: default}
spec:
  type: LoadBalancer
  selector: {app: server}
  ports: [{name: http, port: 80, targetPort: 8080}, {name: echo, port: 9000}]
---
apiVersion: v1
kind: Service
metadata: {name: nat, namespace: default, annotations: {net.fairlead.io/forwarding: nat}}
spec:
  type: LoadBalancer
  selector: {app: server}
  ports: [{port: 9000}]
