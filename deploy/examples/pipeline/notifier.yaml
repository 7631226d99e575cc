# Reports runs that failed or were rolled back.
apiVersion: net.fairlead.io/v1alpha1
kind: Notifier
metadata: {name: pipeline}
spec:
  events: {kinds: [Trigger], namespaces: [pipeline]}
  groupWaitSeconds: 0
  webhook:
    urlFrom: {namespace: pipeline, name: notifier, key: url}
