{{- $ports := include "pairdb.clientPorts" . | fromYaml -}}
# Service meshes must not guess a protocol from the name of a port that carries TLS: hence appProtocol.
#
# Clients connect to this Service. Connections are balanced when they are opened.
# Coordinators close each connection after an hour, so clients spread again. Clients
# that balance individual requests resolve the headless Service below.
apiVersion: v1
kind: Service
metadata:
  {{- include "pairdb.metadata" (list . "coordinator") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "pairdb.selector" (list . (include "pairdb.coordinators" .)) | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}, appProtocol: tcp}
    {{- end }}
---
# Prometheus finds the coordinators through this Service.
apiVersion: v1
kind: Service
metadata:
  {{- include "pairdb.metadata" (list . "coordinator" "coordinator-pods") | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "pairdb.selector" (list . (include "pairdb.coordinators" .)) | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}, appProtocol: tcp}
    {{- end }}
    {{- if .Values.tls.ops }}
    - {name: ops-tls, port: 9090, targetPort: ops, appProtocol: tcp}
    {{- else }}
    - {name: ops, port: 9090, targetPort: ops}
    {{- end }}
---
# Gives each storage node a permanent name. Nodes must be reachable before they are
# ready, because the coordinator calls them when they register.
apiVersion: v1
kind: Service
metadata:
  {{- include "pairdb.metadata" (list . "storage") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "pairdb.selector" (list . "storage") | nindent 4 }}
  ports:
    - {name: grpc, port: 7000, targetPort: {{ if .Values.combined }}storage{{ else }}grpc{{ end }}, appProtocol: tcp}
    {{- if not .Values.combined }}{{/* Prometheus must find each pod once. */}}
    - {name: ops, port: 9090, targetPort: ops}
    {{- end }}
