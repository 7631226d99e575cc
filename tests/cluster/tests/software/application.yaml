apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default}
spec:
  sourceRepos: ["*"]
  destinations: [{server: "*", namespace: store}]
  clusterResourceWhitelist: [{group: "*", kind: "*"}]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: store
  annotations: {argocd.argoproj.io/compare-options: ServerSideDiff=true}
  finalizers: [resources-finalizer.argocd.argoproj.io]
spec:
  project: default
  source: {repoURL: "git://sources/store", targetRevision: main, path: .}
  destination: {server: "https://kubernetes.default.svc", namespace: store}
  syncPolicy: {automated: {selfHeal: true}}
