{{/* The labels of one part: include "shop.labels" (list . "web") */}}
{{- define "shop.labels" -}}
app.kubernetes.io/instance: {{ (index . 0).Release.Name }}
app.kubernetes.io/name: {{ index . 1 }}
{{- end }}

{{/* A container that sends one command to the database: include "shop.client" (list . "PING") */}}
{{- define "shop.client" -}}
{{- $root := first . -}}
name: client
image: {{ $root.Values.database.image }}
command: {{ concat (list "redis-cli" "-e" "-h" (print $root.Release.Name "-db")) (rest .) | toJson }}
env:
  - name: REDISCLI_AUTH
    valueFrom:
      secretKeyRef: {name: {{ $root.Release.Name }}-db, key: password}
resources:
  requests: {cpu: 10m, memory: 16Mi}
{{- end }}
