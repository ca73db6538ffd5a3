{{- $name := include "pairdb.name" . }}
{{- $selector := include "pairdb.selector" (list . "coordinator") }}
{{- $pod := include "pairdb.pod" (list . "coordinator" .Values.coordinator) | fromYaml }}
{{- $_ := merge $pod.annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9090") }}
{{- $files := concat (list .Values.stores.postgresCA .Values.stores.redisCA) (.Values.coordinator.files | default list) }}
{{- range list "ca.pem" "server.pem" "server-key.pem" "coordinator.pem" "coordinator-key.pem" }}
{{- if has . $files }}
{{- fail (printf "stores or coordinator.files names the key %s, but the chart mounts a certificate under that name; rename the key" .) }}
{{- end }}
{{- end }}
{{- /* A changed configuration restarts the coordinators. */}}
{{- $_ = set $pod.annotations "checksum/config" (include "pairdb.config" . | sha256sum) -}}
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
            {{- $env := dict "COORDINATOR_ZONE" (include "pairdb.zone" . | fromYaml) }}
            {{- range eq .Values.stores.idempotency "redis" | ternary (list "DATABASE_PASSWORD" "REDIS_PASSWORD") (list "DATABASE_PASSWORD") }}
            {{- $_ := set $env . (dict "secretKeyRef" (dict "name" ($.Values.secret | default $name) "key" . "optional" true)) }}
            {{- end }}
            {{- include "pairdb.env" (list $env .Values.env) | nindent 12 }}
          # At start, the process waits for stores that are down. It needs no restart.
          livenessProbe:
            httpGet: {path: /health/live, port: ops}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /health/ready, port: ops}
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
              {{- include "pairdb.certificate" (list . "server") | nindent 14 }}
              {{- include "pairdb.certificate" (list . "coordinator") | nindent 14 }}
              {{- include "pairdb.authority" (list . "coordinator") | nindent 14 }}
              {{- include "pairdb.files" (prepend $files .) | nindent 14 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pairdb.metadata" (list . "coordinator") | nindent 2 }}
data:
  coordinator.hcl: |
    {{- include "pairdb.config" . | trim | nindent 4 }}
