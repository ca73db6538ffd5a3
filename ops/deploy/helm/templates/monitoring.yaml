{{- /* Restricts every metric in a query to one cluster. Arguments: the query, and the cluster. */}}
{{- define "pairdb.query" -}}
{{- $metric := `\b(up|(coordinator|storage|process|go)_[a-z0-9_]+)\b` }}
{{- regexReplaceAll $metric (first .) (printf `${1}{pairdb=%q}` (last .)) | replace "}{" ", " }}
{{- end }}

{{- /*
The token for the series that name a tenant. Prometheus never gets admin.token.
The Operator would drop a ServiceMonitor that names a missing key, and with it all other series.
*/}}
{{- define "pairdb.scrapeToken" -}}
{{- $keys := lookup "v1" "Secret" .Release.Namespace (include "pairdb.secret" . | trimAll "\"") | dig "data" dict }}
{{- if or (empty $keys) (hasKey $keys "monitor.token") }}
      authorization:
        credentials: {name: {{ include "pairdb.secret" . }}, key: monitor.token}
{{- end }}
{{- end }}

{{- /* One Prometheus may watch several releases. The label pairdb tells them apart. */}}
{{- $cluster := printf "%s/%s" .Release.Namespace .Release.Name }}
{{- $monitoring := .Values.monitoring }}
{{- if and (or $monitoring.alerts $monitoring.dashboard) (not $monitoring.serviceMonitor) }}
{{- fail "monitoring.alerts and monitoring.dashboard need monitoring.serviceMonitor" }}
{{- end }}
{{- $metadata := include "pairdb.metadata" (list . "monitoring") | fromYaml }}
{{- $_ := mergeOverwrite $metadata.labels ($monitoring.labels | default dict) }}

{{- if $monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  # The alerts expect the jobs coordinator and storage.
  jobLabel: app.kubernetes.io/component
  selector:
    matchLabels:
      app.kubernetes.io/name: pairdb
      app.kubernetes.io/instance: {{ quote .Release.Name }}
  endpoints:
    - port: ops
      {{- if not .Values.tls.ops }}{{ include "pairdb.scrapeToken" . }}{{ end }}
      relabelings:
        - {action: replace, targetLabel: pairdb, replacement: {{ quote $cluster }}}
    {{- if .Values.tls.ops }}
    - port: ops-tls
      scheme: https
      {{- include "pairdb.scrapeToken" . }}
      tlsConfig:
        serverName: {{ include "pairdb.name" . }}-coordinator
        ca:
          secret: {name: {{ include "pairdb.tlsSecret" (list . "server") }}, key: ca.crt}
      relabelings:
        - {action: replace, targetLabel: pairdb, replacement: {{ quote $cluster }}}
    {{- end }}
{{- end }}

{{- if $monitoring.alerts }}
{{- $alerts := .Files.Get "prometheus/alerts.yml" | fromYaml }}
{{- range $alerts.groups }}
{{- range .rules }}
{{- $_ := set . "expr" (include "pairdb.query" (list .expr $cluster)) }}
{{- $_ = mergeOverwrite .labels (dict "pairdb" $cluster "namespace" $.Release.Namespace) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- end }}

{{- if $monitoring.dashboard }}
{{- $id := printf "pairdb-%s" (sha256sum $cluster | trunc 16) }}
{{- $dashboard := mergeOverwrite (.Files.Get "grafana/dashboard.json" | fromJson) (dict "uid" $id "title" (print "PairDB " $cluster)) }}
{{- $queries := $dashboard.annotations.list }}
{{- range $dashboard.panels }}{{ $queries = concat $queries (.targets | default list) }}{{ end }}
{{- range $queries }}{{ $_ := set . "expr" (include "pairdb.query" (list .expr $cluster)) }}{{ end }}
{{- range $dashboard.templating.list }}
{{- if eq .type "query" }}{{ $_ := set .query "query" (include "pairdb.query" (list .query.query $cluster)) }}{{ end }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pairdb.metadata" (list . "monitoring" "dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  {{ $id }}.json: {{ toRawJson $dashboard | toJson }}
{{- end }}
