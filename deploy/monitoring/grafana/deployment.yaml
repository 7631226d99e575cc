apiVersion: v1
kind: Service
metadata: {name: grafana, namespace: monitoring}
spec:
  selector: {app.kubernetes.io/name: grafana}
  ports: [{name: http, port: 3000, targetPort: http}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: grafana, namespace: monitoring}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: grafana, namespace: monitoring}
spec:
  # Two pods must not share the data.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: grafana}
  template:
    metadata:
      labels: {app.kubernetes.io/name: grafana}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 472
        runAsGroup: 472
        fsGroup: 472
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # Without a password of its own, Grafana would accept admin/admin.
        - name: password
          image: grafana/grafana:12.4.2
          workingDir: /var/lib/grafana
          command:
            - sh
            - -ec
            - |
              umask 077
              [ -s admin-password ] || head -c 24 /dev/urandom | base64 > admin-password
              [ -s admin-password ]
          resources:
            requests: {cpu: 10m, memory: 16Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/grafana}
      containers:
        - name: grafana
          image: grafana/grafana:12.4.2
          env:
            - {name: GF_SECURITY_ADMIN_PASSWORD__FILE, value: /var/lib/grafana/admin-password}
            - {name: GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH, value: /etc/dashboards/cluster.json}
            - {name: GF_ANALYTICS_REPORTING_ENABLED, value: "false"}
            - {name: GF_ANALYTICS_CHECK_FOR_UPDATES, value: "false"}
          ports: [{name: http, containerPort: 3000}]
          readinessProbe:
            httpGet: {path: /api/health, port: http}
            periodSeconds: 5
          resources:
            requests: {cpu: 50m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/grafana}
            - {name: tmp, mountPath: /tmp}
            - {name: datasource, mountPath: /etc/grafana/provisioning/datasources}
            - {name: provider, mountPath: /etc/grafana/provisioning/dashboards}
            - {name: dashboards, mountPath: /etc/dashboards}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: grafana}}
        - {name: tmp, emptyDir: {}}
        - {name: datasource, configMap: {name: grafana, items: [{key: datasource.yaml, path: datasource.yaml}]}}
        - {name: provider, configMap: {name: grafana, items: [{key: provider.yaml, path: provider.yaml}]}}
        - {name: dashboards, configMap: {name: dashboards}}
