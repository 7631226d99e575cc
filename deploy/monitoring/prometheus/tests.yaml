# promtool test rules deploy/monitoring/prometheus/tests.yaml
# A series has a value each minute. Each case has a series that must alert, and a time or a series that must not.
rule_files: [fairlead.rules.yaml]
tests:
  - name: a finding outlives a change of leader, and info is silent
    interval: 1m
    input_series:
      - {series: 'fairlead_doctor_findings{instance="a", check="CrashLoop", severity="warning"}', values: 0 1 1 stale}
      - {series: 'fairlead_doctor_findings{instance="b", check="CrashLoop", severity="warning"}', values: _x4 1 0x9}
      - {series: 'fairlead_doctor_findings{check="BackupsOff", severity="info"}', values: 1x9}
      - {series: 'fairlead_doctor_findings{check="NodeNotReady", severity="warning"}', values: 1x9}
    alert_rule_test:
      - alertname: DoctorFinding
        eval_time: 3m
        exp_alerts:
          - exp_labels: {check: CrashLoop, severity: warning}
            exp_annotations: {summary: The check CrashLoop has findings. Run `netctl doctor`.}
      - {alertname: DoctorFinding, eval_time: 8m}

  - name: members lose their quorum, and then the last one stops
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver", instance="a"}', values: 0x15}
      - {series: 'up{job="apiserver", instance="b"}', values: 1x9 0x5}
      - {series: 'fairlead_store_has_leader{instance="b"}', values: 1x4 0x4}
      - {series: 'fairlead_store_has_leader{instance="c"}', values: 0x9}
    alert_rule_test:
      - {alertname: NoQuorum, eval_time: 5m}
      - alertname: NoQuorum
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "No member has a leader, so nothing can be changed."}
      - {alertname: ControlPlaneUnreachable, eval_time: 11m}
      - alertname: ControlPlaneUnreachable
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: Prometheus reaches no member of the control plane.}

  - name: three elections of an upgrade are silent, and more are not
    interval: 1m
    input_series:
      - {series: fairlead_store_term, values: 1 2 3 4x20 10x9}
    alert_rule_test:
      - {alertname: LeaderUnstable, eval_time: 12m}
      - alertname: LeaderUnstable
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: The members have held 6 elections in 15 minutes.}

  - name: only the slow disk and the slow controller are named
    interval: 1m
    input_series:
      - {series: 'fairlead_store_fsync_duration_seconds_bucket{instance="a", le="0.1"}', values: 0+90x20}
      - {series: 'fairlead_store_fsync_duration_seconds_bucket{instance="a", le="1"}', values: 0+100x20}
      - {series: 'fairlead_store_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'fairlead_store_fsync_duration_seconds_bucket{instance="b", le="0.1"}', values: 0+100x20}
      - {series: 'fairlead_store_fsync_duration_seconds_bucket{instance="b", le="+Inf"}', values: 0+100x20}
      - {series: 'workqueue_queue_duration_seconds_bucket{name="job", le="10"}', values: 0+1x20}
      - {series: 'workqueue_queue_duration_seconds_bucket{name="job", le="+Inf"}', values: 0+9x20}
      - {series: 'workqueue_queue_duration_seconds_bucket{name="node", le="1"}', values: 0+9x20}
      - {series: 'workqueue_queue_duration_seconds_bucket{name="node", le="+Inf"}', values: 0+9x20}
    alert_rule_test:
      - alertname: StoreSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: The disk of the member a is slow.}
      - alertname: ControllerBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, name: job}
            exp_annotations: {summary: Objects wait for the controller job.}

  - name: the server's errors count, and the clients' do not
    interval: 1m
    input_series:
      - {series: 'apiserver_request_total{code="404"}', values: 0+90x40}
      - {series: 'apiserver_request_total{code="500"}', values: 0x15 10+10x24}
    alert_rule_test:
      - {alertname: ApiErrors, eval_time: 15m}
      - alertname: ApiErrors
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: 10% of the API's requests fail.}

  - name: a stopped node alerts unless it is cordoned, and one missing page is only a target
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{node="stopped", condition="Ready", status="true"}', values: 1 0x15}
      - {series: 'kube_node_status_condition{node="cordoned", condition="Ready", status="true"}', values: 0x15}
      - {series: 'kube_node_spec_unschedulable{node="stopped"}', values: 0x15}
      - {series: 'kube_node_spec_unschedulable{node="cordoned"}', values: 1x15}
      - {series: 'up{job="kubelet", node="stopped", instance="stopped"}', values: 1 0x15}
      - {series: 'up{job="node-exporter", instance="stopped"}', values: 1 0x15}
      - {series: 'up{job="kubelet", node="cordoned", instance="cordoned"}', values: 0x15}
      - {series: 'up{job="kubelet", node="old", instance="old"}', values: 1x15}
      - {series: 'up{job="node-exporter", instance="old"}', values: 0x15}
    alert_rule_test:
      - {alertname: NodeNotReady, eval_time: 2m}
      - alertname: NodeNotReady
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, node: stopped}
            exp_annotations: {summary: The node stopped is not ready.}
      - alertname: NodeUnreachable
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, node: stopped}
            exp_annotations: {summary: Prometheus does not reach the agent of stopped.}
      - alertname: TargetDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: node-exporter, instance: old}
            exp_annotations: {summary: Prometheus cannot scrape node-exporter at old.}

  - name: a full claim alerts unless it is excluded
    interval: 1m
    input_series:
      - {series: 'kubelet_volume_stats_available_bytes{namespace="shop", persistentvolumeclaim="db"}', values: 50x9 5x9}
      - {series: 'kubelet_volume_stats_capacity_bytes{namespace="shop", persistentvolumeclaim="db"}', values: 100x19}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="shop", persistentvolumeclaim="cache"}', values: 0x19}
      - {series: 'kubelet_volume_stats_capacity_bytes{namespace="shop", persistentvolumeclaim="cache"}', values: 100x19}
      - series: 'kube_persistentvolumeclaim_labels{namespace="shop", persistentvolumeclaim="cache", label_excluded_from_alerts="true"}'
        values: 1x19
    alert_rule_test:
      - {alertname: VolumeFilling, eval_time: 9m}
      - alertname: VolumeFilling
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, persistentvolumeclaim: db}
            exp_annotations: {summary: The claim shop/db has 5% left.}

  - name: a failing route alerts unless it is nearly idle
    interval: 1m
    input_series:
      - {series: 'fairlead_proxy_requests_total{kind="Ingress", namespace="shop", name="web", code="2xx"}', values: 0+240x15}
      - {series: 'fairlead_proxy_requests_total{kind="Ingress", namespace="shop", name="web", code="5xx"}', values: 0+60x15}
      - {series: 'fairlead_proxy_requests_total{kind="Ingress", namespace="shop", name="idle", code="5xx"}', values: 0+1x15}
    alert_rule_test:
      - alertname: IngressErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, kind: Ingress, namespace: shop, name: web}
            exp_annotations: {summary: Ingress shop/web answers 20% with 5xx.}

  - name: a dead or failing DNS alerts, and unknown names do not
    interval: 1m
    input_series:
      - {series: 'fairlead_dns_up{node="a"}', values: 0x15}
      - {series: 'fairlead_dns_responses_total{node="b", rcode="SERVFAIL"}', values: 0+60x15}
      - {series: 'fairlead_dns_responses_total{node="c", rcode="NXDOMAIN"}', values: 0+60x15}
    alert_rule_test:
      - alertname: DnsFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations: {summary: Pods on a cannot resolve names.}
          - exp_labels: {severity: warning, node: b}
            exp_annotations: {summary: Pods on b cannot resolve names.}

  - name: a real server alerts once if any node finds it unhealthy
    interval: 1m
    input_series:
      - {series: 'fairlead_backend_healthy{node="a", namespace="shop", service="db", address="192.0.2.9:80"}', values: 1x4 0x9}
      - {series: 'fairlead_backend_healthy{node="b", namespace="shop", service="db", address="192.0.2.9:80"}', values: 1x14}
    alert_rule_test:
      - {alertname: RealServerUnhealthy, eval_time: 9m}
      - alertname: RealServerUnhealthy
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, service: db, address: "192.0.2.9:80"}
            exp_annotations: {summary: "192.0.2.9:80 of shop/db fails its health check."}

  - name: a subnet fills up
    interval: 1m
    input_series:
      - {series: 'fairlead_subnet_used_addresses{vpc="shop", subnet="web"}', values: 90x19 95x19}
      - {series: 'fairlead_subnet_capacity_addresses{vpc="shop", subnet="web"}', values: 100x39}
    alert_rule_test:
      - {alertname: SubnetFilling, eval_time: 19m}
      - alertname: SubnetFilling
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, vpc: shop, subnet: web}
            exp_annotations: {summary: Pods hold 95% of the subnet web.}

  - name: a failed delivery alerts, and the watchdog always does
    interval: 1m
    input_series:
      - {series: 'alertmanager_notifications_failed_total{integration="email"}', values: 0+1x10}
      - {series: 'alertmanager_notifications_failed_total{integration="slack"}', values: 3x10}
    alert_rule_test:
      - alertname: AlertsUndelivered
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, integration: email}
            exp_annotations: {summary: Alertmanager cannot deliver by email.}
      - alertname: Watchdog
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: none}
            exp_annotations: {summary: "This alert always fires, to show that alerts are delivered."}
