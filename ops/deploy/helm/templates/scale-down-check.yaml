{{- /*
This Job fails while storage nodes beyond storage.replicas are members of the cluster, and Helm
then changes nothing. It only reads. A Job that removed the nodes would do so even if the
upgrade failed later, or after Helm had stopped waiting for it.

Upgrades that take no pods away do without it, because they must also be possible while no
coordinator responds. So does Argo CD's first sync, for which lookup finds nothing. Helm stores
the hooks of a rollback long before it happens, when nobody knows which pods it will take away.
*/}}
{{- $name := include "pairdb.name" . }}
{{- $replicas := int .Values.storage.replicas }}
{{- $before := lookup "apps/v1" "StatefulSet" .Release.Namespace (print $name "-storage") | dig "spec" "replicas" 0 }}
{{- /* Pods outlive their StatefulSet while their volumes are enlarged. */}}
{{- $surplus := lookup "v1" "Pod" .Release.Namespace (printf "%s-storage-%d" $name $replicas) }}
{{- $needed := or .Values.scaleDownCheck.always (gt (int $before) $replicas) $surplus }}
{{- $pod := include "pairdb.pod" (list . "scale-down-check" .Values.scaleDownCheck) | fromYaml -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "pairdb.metadata" (list . "scale-down-check") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if $needed }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # Shorter than Helm's default timeout. It includes the time in which no pod can be created.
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
        - name: scale-down-check
          args:
            - node
            - scale-down
            - -check
            {{- include "pairdb.jobFlags" (list . "monitor") | nindent 12 }}
            - {{ $name }}-storage
            - {{ quote $replicas }}
          {{- include "pairdb.container" $pod | nindent 10 }}
      volumes:
        {{- include "pairdb.volumes" $pod | nindent 8 }}
              {{- include "pairdb.jobFiles" (list . "monitor") | nindent 14 }}
