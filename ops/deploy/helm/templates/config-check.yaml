{{- /*
Old and new pods mount the same ConfigMap, so an invalid configuration would keep even the old ones from
starting again. This Job lets the new image check the new configuration first. If it fails, Helm changes nothing.

The Job needs neither a coordinator nor a store, so an upgrade can still repair a cluster that is down.
Argo CD's first sync does without it, because its ServiceAccount does not exist yet.
*/}}
{{- if or .Release.IsUpgrade .Values.scaleDownCheck.always }}
{{- $name := include "pairdb.name" . }}
{{- $pod := include "pairdb.pod" (list . "config-check" .Values.scaleDownCheck) | fromYaml }}
{{- include "pairdb.checkFiles" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pairdb.metadata" (list . "config-check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  {{- include "pairdb.configData" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "pairdb.metadata" (list . "config-check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # Shorter than Helm's default timeout. It ends a pod whose image or Secret is missing.
  activeDeadlineSeconds: 240
  template:
    metadata:
      {{- include "pairdb.podMetadata" $pod | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}-storage
      {{- include "pairdb.podSpec" $pod | nindent 6 }}
      # A pod that failed remains, and so does its log.
      restartPolicy: Never
      containers:
        - name: config-check
          args:
            - validate
            {{- if .Values.combined }}
            - -storage-node={{ $name }}-storage-0
            {{- end }}
            - /etc/pairdb/coordinator.hcl
          env:
            {{- include "pairdb.coordinatorEnv" . | nindent 12 }}
          {{- include "pairdb.container" $pod | nindent 10 }}
            - {name: config, mountPath: /etc/pairdb, readOnly: true}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}-config-check
        {{- /* The certificates are left out, because this upgrade may be the one that creates them. */}}
        {{- $files := concat (list . .Values.stores.postgresCA .Values.stores.redisCA) (.Values.coordinator.files | default list) }}
        {{- include "pairdb.volumes" $pod | nindent 8 }}
              {{- include "pairdb.files" $files | default "[]" | nindent 14 }}
{{- end }}
