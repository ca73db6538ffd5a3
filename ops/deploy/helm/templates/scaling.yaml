{{- if not .Values.combined }}
{{- if gt (int .Values.coordinator.minReplicas) (int .Values.coordinator.maxReplicas) }}
{{- fail "coordinator.minReplicas is greater than coordinator.maxReplicas" }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "pairdb.metadata" (list . "coordinator") | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ include "pairdb.name" . }}-coordinator
  minReplicas: {{ .Values.coordinator.minReplicas }}
  maxReplicas: {{ .Values.coordinator.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: 70
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 30
    # Removing a pod closes its clients' connections, so wait for a longer lull.
    scaleDown:
      stabilizationWindowSeconds: 600
      policies:
        - type: Pods
          value: 1
          periodSeconds: 60
{{- end }}
{{- /* A majority of three replicas must remain, and a coordinator. */}}
{{- range list (include "pairdb.coordinators" .) "storage" | uniq }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "pairdb.metadata" (list $ .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "pairdb.selector" (list $ .) | nindent 6 }}
{{- end }}
