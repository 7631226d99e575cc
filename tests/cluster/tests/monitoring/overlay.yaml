# The test copies this file beside `base`, a link to deploy/monitoring, and writes the files that it names.
resources: [base, quota.yaml]
images:
  - {name: prom/prometheus, newTag: debian}
  - {name: prom/alertmanager, newTag: debian}
replicas:
  # Debian has no Grafana.
  - {name: grafana, count: 0}
configMapGenerator:
  - name: prometheus
    namespace: monitoring
    behavior: merge
    files: [prometheus.yaml, fairlead.rules.yaml, more.rules.yaml]
secretGenerator:
  - name: alertmanager
    namespace: monitoring
    behavior: replace
    files: [alertmanager.yaml]
patches:
  - target: {kind: PersistentVolumeClaim}
    patch: |
      - {op: replace, path: /spec/resources/requests/storage, value: 128Mi}
  - target: {kind: Deployment}
    patch: |
      - {op: add, path: /spec/template/spec/nodeSelector, value: {kubernetes.io/hostname: node-1}}
      - {op: add, path: /spec/template/spec/containers/0/resources/limits, value: {cpu: "2", memory: 1Gi}}
      - {op: replace, path: /spec/template/spec/containers/0/readinessProbe/periodSeconds, value: 1}
  # VolumeFilling reads a series that only such a claim has.
  - target: {kind: PersistentVolumeClaim, name: alertmanager}
    patch: |
      - {op: add, path: /metadata/labels, value: {excluded-from-alerts: "true"}}
