# Pods through failures, restarts, changes and deletion. common.yaml explains the keys.

# Ends.
fails: {c: {args: [error wrong, exit 3]}}
last-words: {c: {args: [write /dev/termination-log bye]}}
last-words-too-long: {c: {args: [fill /dev/termination-log 5, exit 1]}}
last-lines: {c: {args: ['repeat 100 line\n', exit 1], terminationMessagePolicy: FallbackToLogsOnError}}
out-of-memory: {c: {args: [pause 2, allocate 200], resources: {limits: {memory: 48Mi}}}}
deadline: {spec: {activeDeadlineSeconds: 15}, c: {args: [signal]}, steps: [{until: [phase = Failed, terminated]}]}
two-containers: {c: {args: [exit 0]}, spec: {containers: [{name: a, image: $IMAGE, args: [exit 2]}]}}
logs:
  c: {args: [print one, print two, print, repeat 3 unfinished]}
  steps: [{log_options: [tailLines=2, tailLines=0, limitBytes=5, timestamps=true, sinceSeconds=3600, previous=true, follow=true]}]

# Restarts.
crash-loop:
  spec: {restartPolicy: Always}
  c: {args: [print ran, exit 1]}
  steps: [{until: [CrashLoopBackOff, restartCount = 2], event: Back-off, log_options: [previous=true]}]
retried:
  spec: {restartPolicy: OnFailure, volumes: &volumes [{name: v, emptyDir: {}}]}
  c: {args: [print ran, files /tmp, write /tmp/lost a, once /v/ran 1, signal], volumeMounts: &mounts [{name: v, mountPath: /v}]}
  steps: &restarted [{until: [restartCount = 1, conditions.Ready.status = True], logged: {c: waiting}, log_options: [previous=true]}]
restart-rule:
  spec: {volumes: *volumes}
  c:
    args: [once /v/ran 42, signal]
    volumeMounts: *mounts
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
  steps: *restarted

# Init containers and sidecars.
init-order:
  spec:
    volumes: *volumes
    initContainers:
      - {name: z, image: $IMAGE, args: [write /v/order z], volumeMounts: *mounts}
      - {name: a, image: $IMAGE, args: [write /v/order a], volumeMounts: *mounts}
  c: {args: [cat /v/order], volumeMounts: *mounts}
init-fails: {spec: {initContainers: [{name: init, image: $IMAGE, args: [exit 1]}]}}
init-runs:
  spec: {initContainers: [{name: init, image: $IMAGE, args: [signal, exit 1]}]}
  steps: [{until: [running], logged: {init: waiting}}]
sidecar-ends-last: {spec: {initContainers: [{name: side, image: $IMAGE, restartPolicy: Always, args: [signal]}]}, c: {args: [pause 2]}}
sidecar-order:
  spec:
    volumes: *volumes
    initContainers:
      - {name: first, image: $IMAGE, restartPolicy: Always, args: [signal, cat /v/order], volumeMounts: *mounts}
      - {name: second, image: $IMAGE, restartPolicy: Always, args: [signal, pause 1, write /v/order second], volumeMounts: *mounts}
  c: {args: [signal, pause 2, write /v/order main], volumeMounts: *mounts}
  steps: &deleted [&ready {until: [conditions.Ready.status = True], logged: {c: waiting}}, {delete: {}}]

# Deletion.
deleted: {spec: {restartPolicy: Always}, c: {args: [signal]}, steps: *deleted}
killed: {spec: {terminationGracePeriodSeconds: 5}, c: {args: &stubborn [signal, pause 2, print 2 s later, pause 20, print 22 s later]}, steps: *deleted}
deleted-with-error: {spec: {restartPolicy: Always}, c: {args: [signal, exit 1]}, steps: *deleted}
deleted-before-start: {c: {imagePullPolicy: Never}, steps: [{}, {delete: {}}]}
killed-sooner: {c: {args: *stubborn}, steps: [*ready, {delete: {gracePeriodSeconds: 5}}]}
image-stop-signal: {image: {StopSignal: SIGQUIT}, c: {args: [signal]}, steps: *deleted}
image-stop-number: {image: {StopSignal: "10"}, c: {args: [signal]}, steps: *deleted}
image-stop-realtime: {image: {StopSignal: SIGRTMIN+3}, c: {args: [signal]}, steps: *deleted}
stop-signal: {spec: {os: {name: linux}}, c: {args: [signal], lifecycle: {stopSignal: SIGUSR2}}, steps: *deleted}

# Hooks.
post-start:
  spec: {securityContext: {runAsUser: 1000, supplementalGroups: [7], seccompProfile: {type: RuntimeDefault}}}
  c:
    workingDir: /data
    securityContext: {allowPrivilegeEscalation: false}
    args: [await /dev/shm/end, cat /dev/shm/report, signal]
    lifecycle: {postStart: {exec: {command: [/bin/reporter, into /dev/shm/report, report, write /dev/shm/end]}}}
  steps: [*ready]
post-start-fails: {c: {args: [signal], lifecycle: {postStart: {exec: {command: [/bin/reporter, pause 1, print why, exit 1]}}}}}
pre-stop: {c: {args: [signal, cat /tmp/hook], lifecycle: {preStop: {exec: {command: [/bin/reporter, pause 1, write /tmp/hook before]}}}}, steps: *deleted}
pre-stop-missing: {c: {args: [signal], lifecycle: {preStop: {exec: {command: [missing]}}}}, steps: *deleted}
pre-stop-sleep: {c: {args: [signal], lifecycle: {preStop: {sleep: {seconds: 1}}}}, steps: *deleted}
pre-stop-http: {c: {args: &serves [serve 8080, signal], lifecycle: {preStop: {httpGet: {port: 8080, path: /500}}}}, steps: *deleted}

# Probes. A sidecar serves them, because it listens before the first probe comes.
ready-by-http:
  spec: &server {initContainers: [{name: server, image: $IMAGE, restartPolicy: Always, args: *serves}, {name: wait, image: $IMAGE, args: [pause 2]}]}
  c:
    args: [signal]
    ports: [{name: web, containerPort: 8080}]
    readinessProbe:
      {httpGet: {port: web, path: "200?a=b", scheme: HTTP, httpHeaders: [{name: X-Own, value: a}]}, periodSeconds: 1, successThreshold: 2, timeoutSeconds: 9}
  steps: [*ready]
ready-by-tcp: {c: {args: [signal], readinessProbe: {tcpSocket: {host: 127.0.0.1, port: 5000}, periodSeconds: 1, timeoutSeconds: 9}}, steps: [*ready]}
unready-by-http:
  spec: *server
  c: {args: [signal], readinessProbe: {httpGet: {port: 8080, path: /302}, periodSeconds: 1, timeoutSeconds: 9}}
  steps: &unhealthy [{until: [c.state.running, c.started = true], logged: {c: waiting}, event: Unhealthy}]
unready-by-tcp: {c: {args: [signal], readinessProbe: {tcpSocket: {port: 1}, periodSeconds: 1, timeoutSeconds: 9}}, steps: *unhealthy}
unready-by-grpc: {c: {args: [signal], readinessProbe: {grpc: {port: 1, service: a}, periodSeconds: 1}}, steps: *unhealthy}
unready-by-exec: {c: {args: [signal], readinessProbe: {exec: {command: [/bin/reporter, print why, exit 1]}, periodSeconds: 2, timeoutSeconds: 9}}, steps: *unhealthy}
unready-by-timeout: {c: {args: [signal], readinessProbe: {exec: {command: [/bin/reporter, pause 30]}, periodSeconds: 2}}, steps: *unhealthy}
# Kubelet stops a pod as a whole if its last container fails a probe.
not-alive:
  spec: &other {containers: [{name: d, image: $IMAGE, args: [signal]}]}
  c:
    args: *stubborn
    livenessProbe: {exec: {command: [/bin/reporter, exit 1]}, initialDelaySeconds: 2, periodSeconds: 2, timeoutSeconds: 9, failureThreshold: 1, terminationGracePeriodSeconds: 5}
  steps: &stopped [{until: [c.state.terminated, d.ready = true], logged: {d: waiting}}]
never-started:
  spec: *other
  c: {args: [signal], startupProbe: {tcpSocket: {port: 1}, initialDelaySeconds: 2, periodSeconds: 1, timeoutSeconds: 9, failureThreshold: 2}}
  steps: *stopped
readiness-gate:
  spec: {readinessGates: [{conditionType: example.com/gate}]}
  c: {args: [signal]}
  steps:
    - {until: [ContainersReady.status = True], logged: {c: waiting}}
    - {patch: [/status, {status: {conditions: [{type: example.com/gate, status: "True"}]}}], until: [conditions.Ready.status = True]}

# Changes.
gated:
  spec: {schedulingGates: [{name: example.com/gate}]}
  c: {args: [print ran]}
  steps: [{}, {patch: ["", {spec: {schedulingGates: null}}], until: [phase = Succeeded]}]
relabelled:
  spec: {volumes: [{name: v, downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}]}
  c: {args: [print waiting, await /v/labels new, pause 1, files /v], volumeMounts: *mounts}
  steps: [*ready, {patch: ["", {metadata: {labels: {new: a}}}], until: [phase = Succeeded]}]
resized:
  spec: {restartPolicy: Always}
  c:
    args: [cgroups, signal]
    resources: {limits: {cpu: 100m, memory: 64Mi}}
    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
  steps:
    - *ready
    - patch: [/resize, {spec: {containers: [{name: c, resources: {requests: {memory: 96Mi}, limits: {memory: 96Mi}}}]}}]
      until: [restartCount = 1, conditions.Ready.status = True, resources.limits.memory = 96Mi, conditions = \w+ \w+ \w+ \w+ \w+\n]
      logged: {c: waiting}
debugged:
  c: {args: [signal]}
  steps:
    - *ready
    - patch: [/ephemeralcontainers, {spec: {ephemeralContainers: [{name: debug, image: $IMAGE, targetContainerName: c}]}}]
      until: [debug.state.terminated]
