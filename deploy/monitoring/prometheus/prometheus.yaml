# The labels `job`, `metrics_path`, `node` and `instance` are those that kube-prometheus' dashboards and rules select.
global:
  scrape_interval: 30s
  evaluation_interval: 30s

rule_files: ["*.rules.yaml"]

alerting:
  alertmanagers:
    - static_configs: [{targets: ["alertmanager:9093"]}]

scrape_configs:
  - job_name: apiserver
    scheme: https
    authorization: &token
      # Without it, discovery in Prometheus 2.42 sends no scheme.
      type: Bearer
      credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token
    tls_config: &api
      ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
      server_name: kubernetes.default.svc
    # Debian's Prometheus has no kubernetes_sd_configs.
    http_sd_configs: &targets
      - url: https://kubernetes.default.svc/metrics/targets
        refresh_interval: 30s
        authorization: *token
        tls_config: *api
    relabel_configs:
      - {action: keep, source_labels: [__meta_fairlead_role], regex: member}

  # Every member answers with all objects, so this job must have exactly one target.
  - job_name: kube-state-metrics
    metrics_path: /metrics/state
    scheme: https
    honor_labels: true
    authorization: *token
    tls_config: *api
    static_configs: [{targets: ["kubernetes.default.svc:443"]}]

  - &node
    job_name: kubelet
    scheme: https
    honor_labels: true
    authorization: *token
    # A node's certificate names no address.
    tls_config: {insecure_skip_verify: true}
    http_sd_configs: *targets
    relabel_configs:
      - &only-nodes {action: keep, source_labels: [__meta_fairlead_role], regex: node}
      - &instance {target_label: instance, source_labels: [__meta_fairlead_node]}
      - {target_label: job, replacement: kubelet}
      - {target_label: metrics_path, source_labels: [__metrics_path__]}
      - {target_label: node, source_labels: [__meta_fairlead_node]}

  - <<: *node
    job_name: cadvisor
    metrics_path: /metrics/cadvisor

  - <<: *node
    job_name: probes
    metrics_path: /metrics/probes

  - <<: *node
    job_name: node-exporter
    metrics_path: /metrics/node
    relabel_configs: [*only-nodes, *instance]

  - job_name: prometheus-k8s
    static_configs: [{targets: ["localhost:9090"]}]

  - job_name: alertmanager-main
    static_configs: [{targets: ["alertmanager:9093"]}]
