apiVersion: v1
kind: Namespace
metadata:
  name: monitoring
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
# Prometheus and Alertmanager ask for no password, so only this namespace may connect. `kubectl port-forward` still works.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: own-namespace, namespace: monitoring}
spec:
  podSelector: {}
  ingress:
    - from: [{podSelector: {}}]
