# What all cases share.

# Each pod's case is merged into this one. Lists of objects are appended to, and other values are replaced.
#   metadata, spec  the pod's. `$IMAGE` is the case's image, `$POD` the pod's name, and `$NODE` a folder of the node.
#   c               the first container. Its `args` are the steps of the reporter.
#   image           the image's configuration
#   steps           after each step, the status and the logs are compared. The default is one step without keys.
#     patch         a subresource or "", and a strategic merge patch
#     node          a shell script for the node; its output is compared too
#     delete        the options of a deletion; the step follows the logs to their end
#     until         regular expressions for lines `path = value` of the status; by default, the pod ends or is stuck
#     logged        then waits for a text in these containers' logs
#     event         then waits until the pod's events match a regular expression
#     log_options   further queries for each log
#     kubectl       then runs these commands in the order of their names, and compares their output
pod:
  metadata: {labels: {app: reporter}, annotations: {note: "two\nlines"}, finalizers: [example.com/kept]}
  spec: {restartPolicy: Never, imagePullSecrets: [{name: login}]}
  c: {name: c, image: $IMAGE}
  image: {Entrypoint: [/bin/reporter], Cmd: [report]}

# The pods of the short suite. Each costs 0.4 s of CPU, so the cases of fields.yaml are combined.
short:
  - run-as-user+groups+fs-group+projected+secret
  - run-as-stranger+no-escalation+no-capabilities+file-capability+working-dir
  - run-as-both+setuid+seccomp-own+message-path
  - run-as-group+capabilities+seccomp-default+read-only-root+empty-dir
  - privileged+unconfined+host-path+follow-mounts
  - host-network+host-pid+dns-with-host+host-aliases+no-token
  - host-ipc+shared-processes+dns-default+account+no-service-links
  - sysctls+hostname+dns-config+terminal+shared-memory
  - hostname-fqdn+input+arguments+env-from+env-keys+env-fields
  - own-variables+guaranteed+priority+runtime-class+config-map
  - burstable+downward+sub-path+nested-mounts
  - image-user-name+image-environment+image-volume
  - image-user-number+image-working-dir+host-aliases
  - plain
  - devices
  - capable-user
  - root-refused
  - ipc-sysctls
  - hostname-override
  - dns-none
  - command-hides-cmd
  - empty-entrypoint
  - no-command
  - script
  - missing-program
  - file-key
  - missing-key
  - missing-volume
  - missing-unused-volumes
  - claim
  - group-volumes
  - privileged-shared-mounts
  - own-hosts-file
  - pull-never
  - pull-without-login
  - selected
  - unselected
  - fails
  - last-words-too-long
  - last-lines
  - out-of-memory
  - deadline
  - logs
  - retried
  - restart-rule
  - init-order
  - init-fails
  - sidecar-order
  - deleted
  - deleted-with-error
  - deleted-before-start
  - killed
  - image-stop-realtime
  - post-start
  - post-start-fails
  - pre-stop
  - ready-by-http
  - not-alive
  - readiness-gate
  - relabelled
  - resized
  - debugged
  - privileged-shell
  - privileged-namespaces
  - privileged-dev
  - privileged-system
  - privileged-root
  - privileged-shared-root
  - privileged-nested
  - privileged-node-shell
  - privileged-helper
  - privileged-node-debugger
  - node-reader

# The image's layer: path, mode, user, group, content.
files:
  - [bin/, 0755, 0, 0, ""]
  - [bin/reporter, 0755, 0, 0, REPORTER]
  - [bin/capable, 0755, 0, 0, CAPABLE REPORTER]
  - [bin/setuid, 04755, 0, 0, REPORTER]
  - [bin/private, 0700, 1000, 0, REPORTER]
  - [bin/script, 0755, 0, 0, "#!/bin/reporter report\n"]
  - [bin/orphan, 0755, 0, 0, "#!/bin/missing\n"]
  - [etc/, 0755, 0, 0, ""]
  - [etc/passwd, 0644, 0, 0, "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n"]
  - [etc/group, 0644, 0, 0, "root:x:0:\nwheel:x:10:root\napp:x:1001:\nstaff:x:50:app\n"]
  - [data/, 0750, 1000, 50, ""]
  - [data/seed, 0640, 1000, 50, seed]
  - [link, 0777, 0, 0, "-> /data"]
  - [run/, 0755, 0, 0, ""]
  - [tmp/, 01777, 0, 0, ""]
  - [var/, 0755, 0, 0, ""]
  - [var/run, 0777, 0, 0, "-> /run"]

# Prepares a node. $1 is `$NODE`, and $2 holds the seccomp profiles.
node: |
  umask 022
  mkdir -p "$1" "$2/seccomp"
  mount -t tmpfs -o size=1m,mode=755 tmpfs "$1"
  mount --make-shared "$1"
  cd "$1"
  mkdir folder tree tree/below claimed ephemeral
  echo text | tee file folder/file >claimed/file
  mount -t tmpfs -o size=1m tmpfs tree/below
  echo '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdirat"], "action": "SCMP_ACT_ERRNO"}]}' >"$2/seccomp/own.json"

# These exist before the first pod.
objects:
  - - /api/v1/namespaces/default/secrets
    - &login
      metadata: {name: login}
      type: kubernetes.io/dockerconfigjson
      stringData: {.dockerconfigjson: '{"auths": {"127.0.0.1:5000": {"username": "user", "password": "secret"}}}'}
  - [/api/v1/namespaces/kube-public/secrets, *login]
  - [/api/v1/namespaces/default/secrets, {metadata: {name: secret}, stringData: {user: jane, pass.word: "a b"}}]
  - [/api/v1/namespaces/default/configmaps, {metadata: {name: map}, data: {one: "1", 2nd-key: "$(one)", empty: ""}, binaryData: {bytes: YWJj}}]
  - [/api/v1/namespaces/default/serviceaccounts, {metadata: {name: other}, automountServiceAccountToken: false}]
  - - /api/v1/namespaces/default/services
    - {metadata: {name: my-db}, spec: {clusterIP: 10.96.0.77, ports: [{name: sql-port, port: 5432}, {name: u, port: 53, protocol: UDP}]}}
  - [/apis/scheduling.k8s.io/v1/priorityclasses, {metadata: {name: high}, value: 100, preemptionPolicy: Never}]
  - [/apis/node.k8s.io/v1/runtimeclasses, {metadata: {name: heavy}, handler: runc, overhead: {podFixed: {cpu: 10m, memory: 10Mi}}}]
  - [/apis/node.k8s.io/v1/runtimeclasses, {metadata: {name: unknown}, handler: unknown}]
  - - /api/v1/persistentvolumes
    - metadata: {name: claimed}
      spec: {storageClassName: claimed, capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], hostPath: {path: $NODE/claimed}}
  - - /api/v1/persistentvolumes
    - metadata: {name: ephemeral}
      spec: {storageClassName: ephemeral, capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], hostPath: {path: $NODE/ephemeral}}
  - - /api/v1/namespaces/default/persistentvolumeclaims
    - {metadata: {name: claim}, spec: {storageClassName: claimed, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}

# What differs from run to run, as regular expressions for the lines `path = value`, and their replacements.
noise:
  - ['\d{4}-\d\d-\d\dT[\d:.]+Z', TIME]
  - ['[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}', UID]
  - ['(containerd|fairlead)://[0-9a-f]{64}', ID]
  - ['pod-[0-9a-f]{8}', POD]
  - ['kube-api-access-[a-z0-9]{5}', TOKEN]
  - ['\.\.20\d\d_[\d_.]+', ..TIME]
  - ['"eyJ[^"]*"', JWT]
  - ['"-----BEGIN CERTIFICATE[^"]*"', PEM]
  - ['10\.244\.\d+\.\d+', POD-IP]
  - ['2001:db8:a:[0-9a-f:]+', POD-IP6]
  - [':\[\d+\]', ""]
  - ['/dev/pts/\d+', /dev/pts/N]
  - [' in [\d.]+[mµ]?s \([\d.]+[mµ]?s including waiting\)', " in TIME"]
  - ['^.*\.file\./dev/shm/report = .*', ""]
  - [' Image size: \d+ bytes\.', ""]
  - ['^events\.Pulled\.message = .* already present .*', ""]
  - ['^(stored\.metadata\.resourceVersion|events) = .*', ""]

# The facts that depend on chance or on which of two programs is faster, as `CASE FACT`. They are not compared.
racing:
  - "own-node keys.status.images*"
  - "ephemeral-claim events.FailedScheduling*"
  - "resized events.Resize*"
  - "services/* *.nodePort"
  - "nodes/x change-*.podCIDRs"
  - "two-containers events.Pulling.about"
  - "not-alive events.Pulling.about"
  - "never-started events.Pulling.about"
  - "privileged* *.file./dev/later*"
  - "privileged-* events.Killing.*"
  - "node-reader events.Killing.*"
  - "crash-loop events.Killing.*"

# The facts that depend on the machine, as `CASE FACT`. Only the long suite compares them.
of_the_machine:
  - "own-node *.hugepages-*"
  - "own-node *.swap.*"
  - "* *.cgroup.*"
  - "* *.namespace.cgroup"
  - "* *.limit.*"
  - "* *.oom_score_adj"
  - "* *.size.*"
  - "* *.call.*"
  - "* *.mount./proc/*"
  - "* *.mount./sys/*"
  - "* *.sysctl.kernel/domainname"
  - "* *.file./dev/core"
  - "privileged* *.file./dev/*"
  - "privileged* *.Cap*"
  - "all-capabilities *.Cap*"
  - "node-reader *.debug.Cap*"
  - "host-ipc *./dev/shm*"
  - "host-ipc *.sysctl.*"
  - "host-network* *.file./etc/hosts"
  - "* stored.metadata.managedFields*"
