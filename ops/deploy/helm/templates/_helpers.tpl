{{/* Fields of every pod. Neither process uses the Kubernetes API. */}}
{{- define "pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{- define "container" -}}
image: {{ .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: ["ALL"]
{{- end }}

{{/* A Secret's certificate, under the names that the configuration uses. */}}
{{- define "certificate" -}}
- secret:
    name: {{ index .secrets .name }}
    items:
      - {key: tls.crt, path: {{ .name }}.pem}
      - {key: tls.key, path: {{ .name }}-key.pem}
{{- if .ca }}
      - {key: ca.crt, path: ca.pem}
{{- end }}
{{- end }}

{{/* The certificate of storage nodes, and the key "token" of the Secret. */}}
{{- define "storage.secrets" -}}
- name: secrets
  projected:
    defaultMode: 0440
    sources:
      {{- include "certificate" (dict "secrets" .values.tls.secrets "name" "storage" "ca" true) | nindent 6 }}
      - secret:
          name: {{ .values.secret }}
          items:
            - {key: {{ .token }}, path: {{ .token }} }
{{- end }}

{{/* The text of the configuration file. */}}
{{- define "config" -}}
{{ .Values.config | default (.Files.Get "coordinator.hcl") }}
{{- end }}
