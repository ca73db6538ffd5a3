{{- range list (include "pairdb.coordinators" .) "storage" | uniq }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pairdb.metadata" (list $ .) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
