apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  type: LoadBalancer
  selector:
    {{- include "shop.labels" (list . "web") | nindent 4 }}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ .Release.Name }}
spec:
  tls:
    - hosts: [{{ .Values.ingress.host | quote }}]
      secretName: {{ .Values.ingress.tlsSecret }}
  rules:
    - host: {{ .Values.ingress.host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ .Release.Name }}
                port: {name: http}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-web
data:
  GREETING: {{ .Values.web.greeting | quote }}
  DATABASE: {{ .Release.Name }}-db:6379
  # After SIGTERM, open connections may take this many seconds to end.
  DRAIN: "20"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  # The autoscaler owns `replicas`.
  selector:
    matchLabels:
      {{- include "shop.labels" (list . "web") | nindent 6 }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 50%}
  template:
    metadata:
      labels:
        {{- include "shop.labels" (list . "web") | nindent 8 }}
      annotations:
        checksum/greeting: {{ sha256sum .Values.web.greeting }}
    spec:
      serviceAccountName: {{ .Release.Name }}-web
      containers:
        - name: web
          image: {{ .Values.web.image }}
          ports:
            - {name: http, containerPort: 8080}
          envFrom:
            - configMapRef: {name: {{ .Release.Name }}-web}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: DATABASE_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ .Release.Name }}-db, key: password}
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 1
            timeoutSeconds: 3
          resources:
            requests: {cpu: 50m, memory: 16Mi}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .Release.Name }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ .Release.Name }}}
  minReplicas: {{ .Values.web.minReplicas }}
  maxReplicas: {{ .Values.web.maxReplicas }}
  metrics:
    - type: Object
      object:
        describedObject: {apiVersion: v1, kind: Service, name: {{ .Release.Name }}}
        metric: {name: connections-per-second}
        target: {type: AverageValue, averageValue: {{ .Values.web.connectionsPerSecond | quote }}}
    - type: Object
      object:
        describedObject: {apiVersion: v1, kind: Service, name: {{ .Release.Name }}}
        metric: {name: requests-per-second}
        target: {type: AverageValue, averageValue: {{ .Values.web.requestsPerSecond | quote }}}
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ .Values.web.cpuPercent }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "shop.labels" (list . "web") | nindent 6 }}
