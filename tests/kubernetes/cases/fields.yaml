# Pods that report once and end. The long suite also merges them in seeded combinations. common.yaml explains the keys.

# Users and rights.
run-as-user: {spec: {securityContext: {runAsUser: 1000}}}
run-as-stranger: {spec: {securityContext: {runAsUser: 4242, runAsNonRoot: true}}}
run-as-both: {c: {securityContext: {runAsUser: 1000, runAsGroup: 2000}}}
run-as-group: {c: {securityContext: {runAsGroup: 3000}}}
groups: {spec: {securityContext: {supplementalGroups: [7, 50, 5]}}}
fs-group: {spec: {securityContext: {fsGroup: 2500, fsGroupChangePolicy: OnRootMismatch}}}
capabilities: {c: {securityContext: {capabilities: {add: [NET_ADMIN, SYS_TIME], drop: [CHOWN, net_raw]}}}}
no-capabilities: {c: {securityContext: {capabilities: {add: [NET_BIND_SERVICE], drop: [ALL]}}}}
no-escalation: {c: {securityContext: {allowPrivilegeEscalation: false}}}
privileged: {c: {securityContext: {privileged: true}}}
read-only-root: {c: {securityContext: {readOnlyRootFilesystem: true}}}
seccomp-default: {spec: {securityContext: {seccompProfile: {type: RuntimeDefault}}}, c: {args: [report, calls]}}
seccomp-own: {c: {securityContext: {seccompProfile: {type: Localhost, localhostProfile: own.json}}, args: [report, calls]}}
unconfined: {c: {securityContext: {appArmorProfile: {type: Unconfined}}, args: [report, calls]}}
file-capability: {c: {command: [/bin/capable, report]}}
setuid: {c: {command: [/bin/setuid, report]}}

# Namespaces and names.
host-network: {spec: {hostNetwork: true}}
host-pid: {spec: {hostPID: true}}
host-ipc: {spec: {hostIPC: true}}
shared-processes: {spec: {shareProcessNamespace: true}}
sysctls: {spec: {securityContext: {sysctls: [{name: net.ipv4.ip_local_port_range, value: 2000 3000}, {name: net/ipv4/tcp_keepalive_time, value: "99"}]}}}
hostname: {spec: {hostname: own, subdomain: sub}}
hostname-fqdn: {spec: {subdomain: sub, setHostnameAsFQDN: true}}
host-aliases: {spec: {hostAliases: [{ip: 192.0.2.1, hostnames: [a, b.example]}, {ip: "2001:db8::5", hostnames: [c]}]}}
dns-default: {spec: {dnsPolicy: Default}}
dns-with-host: {spec: {dnsPolicy: ClusterFirstWithHostNet}}
dns-config: {spec: {dnsConfig: {nameservers: [192.0.2.53], searches: [a.example], options: [{name: ndots, value: "2"}]}}}

# The process.
working-dir: {c: {workingDir: /made/here}}
terminal: {c: {tty: true, stdin: true}}
input: {c: {stdin: true, stdinOnce: true}}
arguments:
  c:
    args: [report, $(A), $$(A), $(MISSING), "$(A", "", $(MY_DB_SERVICE_HOST)]
    env: [{name: A, value: a b}, {name: B, value: $(A)$(C)}, {name: C, value: c}, {name: A, value: $(A)!}, {name: EMPTY}, {name: odd.name-1, value: x}]
own-variables: {c: {env: [{name: HOME, value: /own}, {name: PATH, value: /bin}, {name: HOSTNAME, value: own}, {name: TERM, value: own}]}}
env-from:
  c:
    envFrom: [{configMapRef: {name: map}}, {prefix: S_, secretRef: {name: secret}}, {configMapRef: {name: missing, optional: true}}, {secretRef: {name: missing, optional: true}}]
env-keys:
  c:
    env:
      - {name: MAP, valueFrom: {configMapKeyRef: {name: map, key: 2nd-key}}}
      - {name: BYTES, valueFrom: {configMapKeyRef: {name: map, key: bytes, optional: true}}}
      - {name: SECRET, valueFrom: {secretKeyRef: {name: secret, key: user}}}
      - {name: NO_KEY, valueFrom: {secretKeyRef: {name: secret, key: missing, optional: true}}}
env-fields:
  c:
    env:
      - {name: NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}
      - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
      - {name: ID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
      - {name: LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
      - {name: NOTE, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['note']"}}}
      - {name: NO_LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['missing']"}}}
      - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
      - {name: ACCOUNT, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}
      - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
      - {name: HOST_IPS, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}
      - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
      - {name: POD_IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
no-service-links: {spec: {enableServiceLinks: false}}
no-token: {spec: {automountServiceAccountToken: false}}
account: {spec: {serviceAccountName: other}}
message-path: {c: {terminationMessagePath: /tmp/last/words}}

# Resources.
guaranteed: {c: {resources: {limits: {cpu: 100m, memory: 100Mi}}}}
burstable:
  c:
    resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {cpu: 1500m, memory: 128Mi, ephemeral-storage: 1Gi}}
    env:
      - {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
      - {name: MILLI, valueFrom: {resourceFieldRef: {containerName: c, resource: requests.cpu, divisor: 1m}}}
      - {name: MEGA, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1M}}}
      - {name: DISK, valueFrom: {resourceFieldRef: {resource: requests.ephemeral-storage}}}
priority: {spec: {priorityClassName: high, priority: 100, preemptionPolicy: Never}}
runtime-class: {spec: {runtimeClassName: heavy, overhead: {cpu: 10m, memory: 10Mi}, os: {name: linux}}}

# Volumes.
empty-dir:
  spec: {volumes: [{name: disk, emptyDir: {}}, {name: memory, emptyDir: {medium: Memory, sizeLimit: 8Mi}}]}
  c: {volumeMounts: [{name: disk, mountPath: /mnt/disk}, {name: memory, mountPath: /mnt/memory}, {name: disk, mountPath: /mnt/frozen, readOnly: true}]}
shared-memory:
  spec: {volumes: [{name: shm, emptyDir: {medium: Memory, sizeLimit: 16Mi}}]}
  c: {volumeMounts: [{name: shm, mountPath: /dev/shm}]}
config-map:
  spec:
    volumes:
      - {name: map, configMap: {name: map}}
      - {name: items, configMap: {name: map, defaultMode: 0400, items: [{key: one, path: a/b}, {key: bytes, path: c, mode: 0755}]}}
      - {name: no-map, configMap: {name: missing, optional: true}}
  c: {volumeMounts: [{name: map, mountPath: /mnt/map}, {name: items, mountPath: /mnt/items}, {name: no-map, mountPath: /mnt/no-map}]}
secret:
  spec:
    volumes:
      - {name: secret, secret: {secretName: secret, defaultMode: 0600}}
      - {name: some, secret: {secretName: secret, optional: true, items: [{key: user, path: u}, {key: missing, path: m}]}}
  c: {volumeMounts: [{name: secret, mountPath: /mnt/secret}, {name: some, mountPath: /mnt/some}]}
downward:
  spec:
    volumes:
      - name: downward
        downwardAPI:
          defaultMode: 0640
          items:
            - {path: labels, fieldRef: {fieldPath: metadata.labels}}
            - {path: in/note, mode: 0444, fieldRef: {fieldPath: "metadata.annotations['note']"}}
            - {path: cpu, resourceFieldRef: {containerName: c, resource: requests.cpu, divisor: 1m}}
  c: {volumeMounts: [{name: downward, mountPath: /mnt/downward}]}
projected:
  spec:
    volumes:
      - name: projected
        projected:
          defaultMode: 0440
          sources:
            - {configMap: {name: map, items: [{key: one, path: one}]}}
            - {secret: {name: secret}}
            - {secret: {name: missing, optional: true}}
            - {downwardAPI: {items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}}
            - {serviceAccountToken: {path: token, audience: vault, expirationSeconds: 600}}
  c: {volumeMounts: [{name: projected, mountPath: /mnt/projected}]}
sub-path:
  spec: {volumes: [{name: parts, emptyDir: {}}, {name: keys, configMap: {name: map}}]}
  c:
    env: [{name: PART, value: x}]
    volumeMounts:
      - {name: parts, mountPath: /mnt/parts}
      - {name: parts, mountPath: /mnt/part, subPath: a/b}
      - {name: parts, mountPath: /mnt/expanded, subPathExpr: $(PART)/y}
      - {name: keys, mountPath: /etc/one, subPath: one}
nested-mounts:
  spec: {volumes: [{name: outer, emptyDir: {}}, {name: inner, secret: {secretName: secret}}]}
  c: {volumeMounts: [{name: inner, mountPath: /mnt/outer/inner}, {name: outer, mountPath: /mnt/outer/}, {name: inner, mountPath: /link/tls}]}
host-path:
  spec:
    volumes:
      - {name: folder, hostPath: {path: $NODE/folder, type: Directory}}
      - {name: file, hostPath: {path: $NODE/file, type: File}}
      - {name: new-folder, hostPath: {path: $NODE/new/folder, type: DirectoryOrCreate}}
      - {name: new-file, hostPath: {path: $NODE/new-file, type: FileOrCreate}}
      - {name: untyped, hostPath: {path: $NODE/untyped}}
      - {name: tree, hostPath: {path: $NODE/tree}}
  c:
    volumeMounts:
      - {name: folder, mountPath: /mnt/folder}
      - {name: file, mountPath: /mnt/file}
      - {name: new-folder, mountPath: /mnt/new-folder}
      - {name: new-file, mountPath: /mnt/new-file}
      - {name: untyped, mountPath: /mnt/untyped}
      - {name: tree, mountPath: /mnt/tree, readOnly: true, recursiveReadOnly: Disabled}
follow-mounts:
  spec: {volumes: [{name: followed, hostPath: {path: $NODE/tree}}]}
  c: {volumeMounts: [{name: followed, mountPath: /mnt/followed, mountPropagation: HostToContainer}]}

# Images.
image-user-name: {image: {User: app}}
image-user-number: {image: {User: "1000"}}
image-environment: {image: {Env: [PATH=/bin, A=image, HOME=/image, "X=a=b", Y=], Entrypoint: [reporter]}}
image-working-dir: {image: {WorkingDir: /link/work}}
image-volume: {image: {Volumes: {/data: {}, /new/volume/: {}}, ExposedPorts: {80/tcp: {}}, Labels: {a: b}}}
