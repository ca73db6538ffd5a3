{{/*
Before the StatefulSet becomes smaller, this Job moves the data of the nodes that go to the
others. Helm changes nothing until it has succeeded. A preStop hook could not do this: it
has limited time, and would not know whether the pod only restarts.

Upgrades that remove no nodes do without it, because they must also be possible while no
coordinator responds. Helm stores the hooks of a rollback long before it happens, when
nobody knows which nodes it will remove.
*/}}
{{- $now := lookup "apps/v1" "StatefulSet" .Release.Namespace "storage" }}
{{- $keeps := and $now (le (int (dig "spec" "replicas" 0 $now)) (int .Values.storage.replicas)) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: storage-scale-down
  annotations:
    helm.sh/hook: {{ if not $keeps }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template:
    spec:
      serviceAccountName: storage
      {{- include "pod" . | nindent 6 }}
      # Pods that failed remain, and so do their logs.
      restartPolicy: Never
      containers:
        - name: scale-down
          {{- include "container" . | nindent 10 }}
          args:
            - node
            - scale-down
            - -addr=coordinator:50051
            - -ca=/run/secrets/pairdb/ca.pem
            - -token-file=/run/secrets/pairdb/admin.token
            - storage
            - {{ .Values.storage.replicas | quote }}
          volumeMounts:
            - name: secrets
              mountPath: /run/secrets/pairdb
              readOnly: true
      volumes:
        {{- include "storage.secrets" (dict "values" .Values "token" "admin.token") | nindent 8 }}
