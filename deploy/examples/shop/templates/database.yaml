apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-db
stringData:
  password: {{ .Values.database.password | quote }}
  redis.conf: |
    requirepass {{ .Values.database.password | quote }}
    dir /data
    # A write is on the disk before it is confirmed.
    appendonly yes
    appendfsync always
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-db
spec:
  clusterIP: None
  selector:
    {{- include "shop.labels" (list . "db") | nindent 4 }}
  ports:
    - {name: redis, port: 6379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-db
spec:
  serviceName: {{ .Release.Name }}-db
  selector:
    matchLabels:
      {{- include "shop.labels" (list . "db") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "shop.labels" (list . "db") | nindent 8 }}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
      containers:
        - name: redis
          image: {{ .Values.database.image }}
          command: [redis-server, /etc/redis/redis.conf]
          ports:
            - {name: redis, containerPort: 6379}
          env:
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef: {name: {{ .Release.Name }}-db, key: password}
          readinessProbe:
            exec:
              command: [redis-cli, -e, PING]
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 64Mi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/redis, readOnly: true}
      volumes:
        - name: config
          secret: {secretName: {{ .Release.Name }}-db}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ .Values.database.storage }}}
