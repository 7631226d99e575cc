apiVersion: 1
datasources:
  - name: Prometheus
    uid: prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
    isDefault: true
    # Grafana derives $__rate_interval from this. Keep it equal to Prometheus' scrape_interval.
    jsonData: {timeInterval: 30s}
