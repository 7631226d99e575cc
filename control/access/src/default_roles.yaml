# The default ClusterRoles. They also name Kubernetes resources that this server does not serve: a user can grant
# only permissions that they hold, and the Roles in charts name those resources.

- metadata:
    name: cluster-admin
  rules:
    - verbs: ["*"]
      apiGroups: ["*"]
      resources: ["*"]
    - verbs: ["*"]
      nonResourceURLs: ["*"]

- metadata:
    name: system:aggregate-to-view
    labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}
  rules:
    - verbs: [get, list, watch]
      apiGroups: [""]
      resources: [bindings, configmaps, endpoints, limitranges, serviceaccounts, namespaces,
        namespaces/status, persistentvolumeclaims, persistentvolumeclaims/status, pods, pods/status,
        replicationcontrollers, replicationcontrollers/status, resourcequotas, resourcequotas/status,
        services, services/status, pods/log, replicationcontrollers/scale]
    - verbs: [get, list, watch]
      apiGroups: [metrics.k8s.io]
      resources: [pods, nodes]
    - verbs: [get, list, watch]
      apiGroups: ["", events.k8s.io]
      resources: [events]
    - verbs: [get, list, watch]
      apiGroups: [discovery.k8s.io]
      resources: [endpointslices]
    - verbs: [get, list, watch]
      apiGroups: [apps]
      resources: [controllerrevisions, daemonsets, daemonsets/status, deployments, deployments/status,
        replicasets, replicasets/status, statefulsets, statefulsets/status, deployments/scale,
        replicasets/scale, statefulsets/scale]
    - verbs: [get, list, watch]
      apiGroups: [autoscaling]
      resources: [horizontalpodautoscalers, horizontalpodautoscalers/status]
    - verbs: [get, list, watch]
      apiGroups: [batch]
      resources: [cronjobs, cronjobs/status, jobs, jobs/status]
    - verbs: [get, list, watch]
      apiGroups: [extensions]
      resources: [networkpolicies, daemonsets, daemonsets/status, deployments, deployments/status, ingresses,
        ingresses/status, replicasets, replicasets/status, deployments/scale, replicasets/scale,
        replicationcontrollers/scale]
    - verbs: [get, list, watch]
      apiGroups: [policy]
      resources: [poddisruptionbudgets, poddisruptionbudgets/status]
    - verbs: [get, list, watch]
      apiGroups: [networking.k8s.io]
      resources: [ingresses, ingresses/status, networkpolicies]
    - verbs: [get, list, watch]
      apiGroups: [net.fairlead.io]
      resources: [addresspools, logpipelines, logpipelines/status, mutes, triggers, triggers/status, volumebackups,
        volumebackups/status, volumebackupruns, volumebackupruns/status]
    - verbs: [get, list, watch]
      apiGroups: [gateway.networking.k8s.io]
      resources: [backendtlspolicies, gateways, grpcroutes, httproutes, listenersets, referencegrants, tcproutes,
        tlsroutes, udproutes]
    - verbs: [get, list, watch]
      apiGroups: [k8s.cni.cncf.io]
      resources: [network-attachment-definitions]
    - verbs: [get, list, watch]
      apiGroups: [traefik.io]
      resources: [ingressroutes]
    - verbs: [get, list, watch]
      apiGroups: [snapshot.storage.k8s.io]
      resources: [volumesnapshots]
    - verbs: [get, list, watch]
      apiGroups: [resource.k8s.io]
      resources: [resourceclaims, resourceclaims/status, resourceclaimtemplates]

- metadata:
    name: system:aggregate-to-edit
    labels: {rbac.authorization.k8s.io/aggregate-to-edit: "true"}
  rules:
    - verbs: [get, list, watch, create, delete, deletecollection, patch, update]
      apiGroups: [""]
      resources: [pods/attach, pods/exec, pods/portforward, pods/proxy, secrets, services/proxy]
    - verbs: [impersonate]
      apiGroups: [""]
      resources: [serviceaccounts]
    - verbs: [create]
      apiGroups: [""]
      resources: [pods/eviction, serviceaccounts/token]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [""]
      resources: [configmaps, persistentvolumeclaims, pods, replicationcontrollers,
        replicationcontrollers/scale, serviceaccounts, services]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: ["", events.k8s.io]
      resources: [events]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [apps]
      resources: [daemonsets, deployments, replicasets, statefulsets, deployments/rollback, deployments/scale,
        replicasets/scale, statefulsets/scale]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [autoscaling]
      resources: [horizontalpodautoscalers]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [batch]
      resources: [cronjobs, jobs]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [extensions]
      resources: [daemonsets, deployments, ingresses, networkpolicies, replicasets, deployments/rollback,
        deployments/scale, replicasets/scale, replicationcontrollers/scale]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [policy]
      resources: [poddisruptionbudgets]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [networking.k8s.io]
      resources: [ingresses, networkpolicies]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [net.fairlead.io]
      resources: [logpipelines, mutes, triggers, volumebackups, volumebackupruns]
    - verbs: [create]
      apiGroups: [net.fairlead.io]
      resources: [triggers/run]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [gateway.networking.k8s.io]
      resources: [backendtlspolicies, grpcroutes, httproutes, tcproutes, tlsroutes, udproutes]
    - verbs: [get, list, watch, create, delete, deletecollection, patch, update]
      apiGroups: [coordination.k8s.io]
      resources: [leases]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [snapshot.storage.k8s.io]
      resources: [volumesnapshots]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [resource.k8s.io]
      resources: [resourceclaims, resourceclaimtemplates]

- metadata:
    name: system:aggregate-to-admin
    labels: {rbac.authorization.k8s.io/aggregate-to-admin: "true"}
  rules:
    - verbs: [create]
      apiGroups: [authorization.k8s.io]
      resources: [localsubjectaccessreviews]
    - verbs: [get, list, watch, create, delete, deletecollection, patch, update]
      apiGroups: [rbac.authorization.k8s.io]
      resources: [rolebindings, roles]
    - verbs: [create, delete, deletecollection, patch, update]
      apiGroups: [gateway.networking.k8s.io]
      resources: [gateways, listenersets, referencegrants]

- metadata:
    name: view
    labels: {rbac.authorization.k8s.io/aggregate-to-edit: "true"}
  aggregationRule:
    clusterRoleSelectors:
      - matchLabels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}

- metadata:
    name: edit
    labels: {rbac.authorization.k8s.io/aggregate-to-admin: "true"}
  aggregationRule:
    clusterRoleSelectors:
      - matchLabels: {rbac.authorization.k8s.io/aggregate-to-edit: "true"}

- metadata:
    name: admin
  aggregationRule:
    clusterRoleSelectors:
      - matchLabels: {rbac.authorization.k8s.io/aggregate-to-admin: "true"}

- metadata:
    name: system:auth-delegator
  rules:
    - verbs: [create]
      apiGroups: [authentication.k8s.io]
      resources: [tokenreviews]
    - verbs: [create]
      apiGroups: [authorization.k8s.io]
      resources: [subjectaccessreviews]

- metadata:
    name: system:basic-user
  rules:
    - verbs: [create]
      apiGroups: [authorization.k8s.io]
      resources: [selfsubjectaccessreviews, selfsubjectrulesreviews]
    - verbs: [create]
      apiGroups: [authentication.k8s.io]
      resources: [selfsubjectreviews]

- metadata:
    name: system:discovery
  rules:
    - verbs: [get]
      nonResourceURLs: [/api, "/api/*", /apis, "/apis/*", /healthz, "/healthz/*", /livez, "/livez/*",
        /openapi, "/openapi/*", /readyz, "/readyz/*", /version, "/version/*"]

- metadata:
    name: system:public-info-viewer
  rules:
    - verbs: [get]
      nonResourceURLs: [/healthz, /livez, /readyz, /version, /version/]

- metadata:
    name: system:service-account-issuer-discovery
  rules:
    - verbs: [get]
      nonResourceURLs: [/.well-known/openid-configuration, /.well-known/openid-configuration/,
        /openid/v1/jwks, /openid/v1/jwks/]

- metadata:
    name: system:monitoring
  rules:
    - verbs: [get]
      nonResourceURLs: [/healthz, "/healthz/*", /livez, "/livez/*", /readyz, "/readyz/*", /metrics, /metrics/slis,
        /metrics/state, /metrics/targets, /flagz, /statusz]
    - verbs: [get]
      apiGroups: [""]
      resources: [nodes/metrics]

# The most that the node authorizer allows a node. It narrows these rules to the node's own objects.
- metadata:
    name: system:node
  rules:
    - verbs: [create]
      apiGroups: [authentication.k8s.io]
      resources: [tokenreviews]
    - verbs: [create]
      apiGroups: [authorization.k8s.io]
      resources: [localsubjectaccessreviews, subjectaccessreviews]
    - verbs: [get, list, watch]
      apiGroups: [""]
      resources: [configmaps, nodes, pods, secrets, services]
    - verbs: [get]
      apiGroups: [""]
      resources: [endpoints, persistentvolumeclaims, persistentvolumes, serviceaccounts]
    - verbs: [create, update, patch]
      apiGroups: [""]
      resources: [nodes]
    - verbs: [update, patch]
      apiGroups: [""]
      resources: [nodes/status, pods/status]
    - verbs: [create, delete]
      apiGroups: [""]
      resources: [pods]
    - verbs: [create]
      apiGroups: [""]
      resources: [pods/eviction, serviceaccounts/token]
    - verbs: [get, update, patch]
      apiGroups: [""]
      resources: [persistentvolumeclaims/status]
    - verbs: [create, patch, update]
      apiGroups: ["", events.k8s.io]
      resources: [events]
    - verbs: [create, get, list, watch]
      apiGroups: [certificates.k8s.io]
      resources: [certificatesigningrequests]
    - verbs: [get, create, update, patch, delete]
      apiGroups: [coordination.k8s.io]
      resources: [leases]
    - verbs: [get]
      apiGroups: [storage.k8s.io]
      resources: [volumeattachments]
    - verbs: [get, list, watch]
      apiGroups: [storage.k8s.io]
      resources: [csidrivers]
    - verbs: [get, create, update, patch, delete]
      apiGroups: [storage.k8s.io]
      resources: [csinodes]
    - verbs: [get, list, watch]
      apiGroups: [node.k8s.io]
      resources: [runtimeclasses]
    - verbs: [get]
      apiGroups: [resource.k8s.io]
      resources: [resourceclaims]
    - verbs: [deletecollection]
      apiGroups: [resource.k8s.io]
      resources: [resourceslices]

- metadata:
    name: system:controller:horizontal-pod-autoscaler
  rules:
    - verbs: [get, list]
      apiGroups: [custom.metrics.k8s.io, external.metrics.k8s.io]
      resources: ["*"]

# Roles that add-ons bind their own accounts to.
- metadata:
    name: system:node-bootstrapper
  rules:
    - verbs: [create, get, list, watch]
      apiGroups: [certificates.k8s.io]
      resources: [certificatesigningrequests]

- metadata:
    name: system:node-problem-detector
  rules:
    - verbs: [get]
      apiGroups: [""]
      resources: [nodes]
    - verbs: [patch]
      apiGroups: [""]
      resources: [nodes/status]
    - verbs: [create, patch, update]
      apiGroups: ["", events.k8s.io]
      resources: [events]

- metadata:
    name: system:node-proxier
  rules:
    - verbs: [list, watch]
      apiGroups: [""]
      resources: [endpoints, services]
    - verbs: [get, list, watch]
      apiGroups: [""]
      resources: [nodes]
    - verbs: [create, patch, update]
      apiGroups: ["", events.k8s.io]
      resources: [events]
    - verbs: [list, watch]
      apiGroups: [networking.k8s.io]
      resources: [servicecidrs]
    - verbs: [list, watch]
      apiGroups: [discovery.k8s.io]
      resources: [endpointslices]

- metadata:
    name: system:kubelet-api-admin
  rules:
    - verbs: [get, list, watch, proxy]
      apiGroups: [""]
      resources: [nodes]
    - verbs: ["*"]
      apiGroups: [""]
      resources: [nodes/configz, nodes/healthz, nodes/log, nodes/metrics, nodes/pods, nodes/proxy, nodes/stats]

- metadata:
    name: system:heapster
  rules:
    - verbs: [get, list, watch]
      apiGroups: [""]
      resources: [events, namespaces, nodes, pods]
    - verbs: [get, list, watch]
      apiGroups: [extensions]
      resources: [deployments]

- metadata:
    name: system:kube-aggregator
  rules:
    - verbs: [get, list, watch]
      apiGroups: [""]
      resources: [endpoints, services]

- metadata:
    name: system:kube-dns
  rules:
    - verbs: [list, watch]
      apiGroups: [""]
      resources: [endpoints, services]

- metadata:
    name: system:persistent-volume-provisioner
  rules:
    - verbs: [get, list, watch, create, delete]
      apiGroups: [""]
      resources: [persistentvolumes]
    - verbs: [get, list, watch, update]
      apiGroups: [""]
      resources: [persistentvolumeclaims]
    - verbs: [get, list, watch]
      apiGroups: [storage.k8s.io]
      resources: [storageclasses]
    - verbs: [watch]
      apiGroups: [""]
      resources: [events]
    - verbs: [create, patch, update]
      apiGroups: ["", events.k8s.io]
      resources: [events]

- metadata:
    name: system:volume-scheduler
  rules:
    - verbs: [get, list, watch, update, patch]
      apiGroups: [""]
      resources: [persistentvolumeclaims, persistentvolumes]
    - verbs: [get, list, watch]
      apiGroups: [storage.k8s.io]
      resources: [storageclasses]

- metadata:
    name: system:kube-scheduler
  rules:
    - verbs: [create, patch, update]
      apiGroups: ["", events.k8s.io]
      resources: [events]
    - verbs: [create]
      apiGroups: [coordination.k8s.io]
      resources: [leases]
    - verbs: [get, list, watch, update]
      apiGroups: [coordination.k8s.io]
      resources: [leases]
      resourceNames: [kube-scheduler]
    - verbs: [get, list, watch, create, delete, deletecollection, patch, update]
      apiGroups: [coordination.k8s.io]
      resources: [leasecandidates]
    - verbs: [get, list, watch]
      apiGroups: [""]
      resources: [namespaces, nodes, persistentvolumeclaims, persistentvolumes, replicationcontrollers, services]
    - verbs: [get, list, watch, delete]
      apiGroups: [""]
      resources: [pods]
    - verbs: [create]
      apiGroups: [""]
      resources: [bindings, pods/binding]
    - verbs: [patch, update]
      apiGroups: [""]
      resources: [pods/status]
    - verbs: [update]
      apiGroups: [""]
      resources: [pods/finalizers]
    - verbs: [get, list, watch]
      apiGroups: [apps, extensions]
      resources: [replicasets]
    - verbs: [get, list, watch]
      apiGroups: [apps]
      resources: [statefulsets]
    - verbs: [get, list, watch]
      apiGroups: [policy]
      resources: [poddisruptionbudgets]
    - verbs: [create]
      apiGroups: [authentication.k8s.io]
      resources: [tokenreviews]
    - verbs: [create]
      apiGroups: [authorization.k8s.io]
      resources: [subjectaccessreviews]
    - verbs: [get, list, watch]
      apiGroups: [storage.k8s.io]
      resources: [csidrivers, csinodes, csistoragecapacities, volumeattachments]
    - verbs: [get, list, watch]
      apiGroups: [resource.k8s.io]
      resources: [deviceclasses, resourceslices]
    - verbs: [get, list, watch, update, patch]
      apiGroups: [resource.k8s.io]
      resources: [resourceclaims, resourceclaims/status]
    - verbs: [update, patch]
      apiGroups: [resource.k8s.io]
      resources: [resourceclaims/binding]

- metadata:
    name: system:certificates.k8s.io:certificatesigningrequests:nodeclient
  rules:
    - verbs: [create]
      apiGroups: [certificates.k8s.io]
      resources: [certificatesigningrequests/nodeclient]

- metadata:
    name: system:certificates.k8s.io:certificatesigningrequests:selfnodeclient
  rules:
    - verbs: [create]
      apiGroups: [certificates.k8s.io]
      resources: [certificatesigningrequests/selfnodeclient]

- metadata:
    name: system:certificates.k8s.io:kube-apiserver-client-approver
  rules:
    - verbs: [approve]
      apiGroups: [certificates.k8s.io]
      resources: [signers]
      resourceNames: [kubernetes.io/kube-apiserver-client]

- metadata:
    name: system:certificates.k8s.io:kube-apiserver-client-kubelet-approver
  rules:
    - verbs: [approve]
      apiGroups: [certificates.k8s.io]
      resources: [signers]
      resourceNames: [kubernetes.io/kube-apiserver-client-kubelet]

- metadata:
    name: system:certificates.k8s.io:kubelet-serving-approver
  rules:
    - verbs: [approve]
      apiGroups: [certificates.k8s.io]
      resources: [signers]
      resourceNames: [kubernetes.io/kubelet-serving]

- metadata:
    name: system:certificates.k8s.io:legacy-unknown-approver
  rules:
    - verbs: [approve]
      apiGroups: [certificates.k8s.io]
      resources: [signers]
      resourceNames: [kubernetes.io/legacy-unknown]
