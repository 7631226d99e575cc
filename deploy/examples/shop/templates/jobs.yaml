apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-migration
  annotations:
    helm.sh/hook: post-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  template:
    metadata:
      labels:
        {{- include "shop.labels" (list . "migration") | nindent 8 }}
    spec:
      restartPolicy: OnFailure
      containers:
        - {{- include "shop.client" (list . "SET" "schema" (toString .Values.database.schema)) | nindent 10 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
spec:
  schedule: {{ .Values.database.backupSchedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata:
          labels:
            {{- include "shop.labels" (list . "backup") | nindent 12 }}
        spec:
          restartPolicy: OnFailure
          containers:
            - {{- include "shop.client" (list . "SAVE") | nindent 14 }}
