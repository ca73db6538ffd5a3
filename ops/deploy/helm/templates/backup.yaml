{{- if .Values.backup.url }}
{{- $backup := .Values.backup }}
{{- $pod := include "pairdb.pod" (list . "backup" $backup) | fromYaml -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "pairdb.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: {{ quote $backup.timeZone }}
  suspend: {{ $backup.suspend }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A failed attempt leaves the earlier backups as they were. One retry is enough: the command has retries of its own,
      # and also fails after a backup that lacks a tenant, which each attempt would write again.
      backoffLimit: 1
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata:
          {{- include "pairdb.podMetadata" $pod | nindent 10 }}
        spec:
          serviceAccountName: {{ include "pairdb.name" . }}-backup
          {{- include "pairdb.podSpec" $pod | nindent 10 }}
          # Pods that failed remain, and so do their logs.
          restartPolicy: Never
          containers:
            - name: backup
              args:
                - backup
                {{- include "pairdb.jobFlags" (list . "backup") | nindent 16 }}
                - {{ print "-out=" $backup.url | quote }}
                {{- with $backup.keep }}
                - -keep={{ . }}
                {{- end }}
                {{- range $backup.recipients }}
                - {{ print "-recipient=" . | quote }}
                {{- end }}
                {{- range $backup.args }}
                - {{ quote . }}
                {{- end }}
              {{- with $backup.secret }}
              envFrom:
                - secretRef:
                    name: {{ quote . }}
              {{- end }}
              {{- with $backup.env }}
              env:
                {{- include "pairdb.env" (list dict .) | nindent 16 }}
              {{- end }}
              {{- include "pairdb.container" $pod | nindent 14 }}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: tmp
              emptyDir: {}
            {{- include "pairdb.volumes" $pod | nindent 12 }}
                  {{- include "pairdb.jobFiles" (list . "backup") | nindent 18 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pairdb.metadata" (list . "backup") | nindent 2 }}
  {{- with $backup.serviceAccountAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
