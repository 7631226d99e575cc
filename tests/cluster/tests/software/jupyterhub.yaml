# JupyterHub with its proxy. As in its chart, a kube-scheduler of its own places the notebook servers.
apiVersion: v1
kind: ServiceAccount
metadata: {name: hub}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: hub}
rules:
  - {apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: hub}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hub}
subjects: [{kind: ServiceAccount, name: hub}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: hub}
data:
  hub.py: |
    c.JupyterHub.authenticator_class = "dummy"
    # A start answers at once, so that its progress can be read. A stop answers when the server is gone.
    c.JupyterHub.tornado_settings = {"slow_spawn_timeout": 0, "slow_stop_timeout": 150}
    c.JupyterHub.hub_bind_url = "http://:8081"
    c.JupyterHub.hub_connect_url = "http://api:8081"
    c.ConfigurableHTTPProxy.should_start = False
    c.ConfigurableHTTPProxy.api_url = "http://127.0.0.1:8001"
    c.JupyterHub.spawner_class = "kubespawner.KubeSpawner"
    c.KubeSpawner.image = "software/jupyterhub:1"
    c.KubeSpawner.cmd = ["-m", "jupyterhub.singleuser"]  # the arguments of the image's entrypoint
    c.KubeSpawner.environment = {"HOME": "/home/user", "USER": "jane"}
    c.KubeSpawner.working_dir = "/home/user"
    c.KubeSpawner.uid = 1000
    c.KubeSpawner.fs_gid = 100
    c.KubeSpawner.start_timeout = 150
    c.KubeSpawner.http_timeout = 150
    c.KubeSpawner.scheduler_name = "notebooks"
    c.KubeSpawner.storage_pvc_ensure = True
    c.KubeSpawner.storage_capacity = "64Mi"
    c.KubeSpawner.volumes = [{"name": "home", "persistentVolumeClaim": {"claimName": "{pvc_name}"}}]
    c.KubeSpawner.volume_mounts = [{"name": "home", "mountPath": "/home/user"}]
  scheduler.yaml: |
    apiVersion: kubescheduler.config.k8s.io/v1
    kind: KubeSchedulerConfiguration
    leaderElection: {leaderElect: false}
    profiles: [{schedulerName: notebooks}]
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {selector: {app: hub}, ports: [{port: 8081}]}
---
apiVersion: v1
kind: Service
metadata: {name: hub}
spec: {type: LoadBalancer, selector: {app: hub}, ports: [{port: 80, targetPort: 8000}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: hub}
spec:
  selector: {matchLabels: {app: hub}}
  template:
    metadata: {labels: {app: hub}}
    spec:
      serviceAccountName: hub
      securityContext: {runAsUser: 1000}
      containers:
        - name: proxy
          image: software/proxy:1
          args: [/proxy/bin/configurable-http-proxy, --port=8000, --api-ip=127.0.0.1, --api-port=8001]
          env: [{name: CONFIGPROXY_AUTH_TOKEN, value: not-so-secret}]
        - name: hub
          image: software/jupyterhub:1
          args: [-m, jupyterhub, --config=/config/hub.py]
          workingDir: /state
          env: [{name: CONFIGPROXY_AUTH_TOKEN, value: not-so-secret}]
          readinessProbe: {httpGet: {path: /hub/health, port: 8081}, periodSeconds: 2, timeoutSeconds: 10}
          volumeMounts: [{name: config, mountPath: /config}, {name: state, mountPath: /state}]
      volumes: [{name: config, configMap: {name: hub}}, {name: state, emptyDir: {}}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: scheduler}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: notebooks-scheduler}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:kube-scheduler"}
subjects: [{kind: ServiceAccount, name: scheduler, namespace: jupyterhub}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: notebooks-volumes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:volume-scheduler"}
subjects: [{kind: ServiceAccount, name: scheduler, namespace: jupyterhub}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: scheduler}
spec:
  selector: {matchLabels: {app: scheduler}}
  template:
    metadata: {labels: {app: scheduler}}
    spec:
      serviceAccountName: scheduler
      containers:
        - name: scheduler
          image: software/scheduler:1
          args: [--config=/config/scheduler.yaml, --secure-port=0]
          volumeMounts: [{name: config, mountPath: /config}]
      volumes: [{name: config, configMap: {name: hub}}]
