{{- /* The template of the backup's pods. Arguments: the root, and the schedule of single backups, if any. */}}
{{- define "pairdb.backupPod" }}
{{- $schedule := last . }}
{{- with first . }}
{{- $backup := .Values.backup }}
{{- $pod := include "pairdb.pod" (list . "backup" $backup) | fromYaml -}}
metadata:
  {{- include "pairdb.podMetadata" $pod | nindent 2 }}
spec:
  serviceAccountName: {{ include "pairdb.name" . }}-backup
  {{- include "pairdb.podSpec" $pod | nindent 2 }}
  {{- if $schedule }}
  # Pods that failed remain, and so do their logs.
  restartPolicy: Never
  {{- end }}
  containers:
    - name: backup
      args:
        - backup
        {{- include "pairdb.jobFlags" (list . "backup") | nindent 8 }}
        - {{ print "-out=" $backup.url | quote }}
        {{- if not $schedule }}
        - -every={{ $backup.every | default "1m" }}
        {{- end }}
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
        {{- include "pairdb.env" (list dict .) | nindent 8 }}
      {{- end }}
      {{- include "pairdb.container" $pod | nindent 6 }}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: tmp
      emptyDir: {}
    {{- include "pairdb.volumes" $pod | nindent 4 }}
          {{- include "pairdb.jobFiles" (list . "backup") | nindent 10 }}
{{- end }}
{{- end }}

{{- if .Values.backup.url }}
{{- $backup := .Values.backup }}
{{- $schedule := $backup.schedule }}
{{- if and $schedule $backup.every }}
{{- fail "backup.every and backup.schedule exclude each other; set one of them to \"\"" }}
{{- end }}
{{- /* An installed CronJob stays, so that an upgrade does not change the kind of backups by itself. */}}
{{- if not (or $schedule $backup.every) }}
{{- $schedule = lookup "batch/v1" "CronJob" .Release.Namespace (print (include "pairdb.name" .) "-backup") | dig "spec" "schedule" "" }}
{{- end }}
{{- if not (or $schedule $backup.keep) }}
{{- fail "a continuous backup needs backup.keep; to keep backups for ever, set backup.schedule" }}
{{- end }}
{{- if $schedule }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "pairdb.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ quote $schedule }}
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
        {{- include "pairdb.backupPod" (list . $schedule) | nindent 8 }}
{{- else }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pairdb.metadata" (list . "backup") | nindent 2 }}
spec:
  # Two pods overlap during an update, which is safe.
  replicas: {{ ternary 0 1 $backup.suspend }}
  selector:
    matchLabels:
      {{- include "pairdb.selector" (list . "backup") | nindent 6 }}
  template:
    {{- include "pairdb.backupPod" (list . "") | nindent 4 }}
{{- end }}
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
