{{- if not .Values.combined }}
{{- $name := include "pairdb.name" . }}
{{- $selector := include "pairdb.selector" (list . "coordinator") }}
{{- $pod := include "pairdb.pod" (list . "coordinator" .Values.coordinator) | fromYaml }}
{{- $_ := merge $pod.annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9090") }}
{{- $https := .Values.tls.ops }}
{{- if $https }}{{ $_ := set $pod.annotations "prometheus.io/scheme" "https" }}{{ end }}
{{- /* A changed configuration restarts the coordinators. */}}
{{- $_ = set $pod.annotations "checksum/config" (include "pairdb.config" . | sha256sum) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "pairdb.metadata" (list . "coordinator") | nindent 2 }}
spec:
  # The HorizontalPodAutoscaler sets the replicas.
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  # A new pod is ready before an old one ends, so capacity does not drop.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  minReadySeconds: 5
  template:
    metadata:
      {{- include "pairdb.podMetadata" $pod | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}-coordinator
      {{- include "pairdb.podSpec" $pod | nindent 6 }}
      # preStop, plus shutdown_timeout, plus time to close the stores.
      terminationGracePeriodSeconds: 50
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
        {{- end }}
      containers:
        - name: coordinator
          args: ["-config", "/etc/pairdb/coordinator.hcl"]
          ports:
            {{- range $name, $port := include "pairdb.clientPorts" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
            - {name: ops, containerPort: 9090}
          env:
            {{- include "pairdb.coordinatorEnv" . | nindent 12 }}
          # At start, the process waits for stores that are down. It needs no restart.
          livenessProbe:
            httpGet: {path: /health/live, port: ops{{ if $https }}, scheme: HTTPS{{ end }}}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /health/ready, port: ops{{ if $https }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 1
          lifecycle:
            # The pod still serves while its endpoint is removed. Then SIGTERM drains it.
            preStop:
              sleep:
                seconds: 5
          {{- include "pairdb.container" $pod | nindent 10 }}
            - {name: config, mountPath: /etc/pairdb, readOnly: true}
            - {name: data, mountPath: /var/lib/pairdb}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}-coordinator
        # Persistent data is in Postgres and Redis.
        - name: data
          emptyDir:
            sizeLimit: 1Gi
        {{- include "pairdb.volumes" $pod | nindent 8 }}
              {{- include "pairdb.coordinatorFiles" . | nindent 14 }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pairdb.metadata" (list . "coordinator") | nindent 2 }}
data:
  {{- include "pairdb.configData" . | nindent 2 }}
