{{- if .Values.tls.certManager }}
{{- $name := include "pairdb.name" . }}
{{- $issuer := .Values.tls.issuerRef | default (dict "name" (print $name "-authority")) }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
{{- if not .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "pairdb.metadata" (list . "authority" "self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "pairdb.metadata" (list . "authority") | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $name }}-authority
  secretName: {{ $name }}-authority
  duration: 87600h
  # With the same key, certificates remain valid when the authority's is renewed.
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Never
  issuerRef:
    name: {{ $name }}-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "pairdb.metadata" (list . "authority") | nindent 2 }}
spec:
  ca:
    secretName: {{ $name }}-authority
{{- end }}
---
# For clients. localhost and 127.0.0.1 are for kubectl port-forward.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "pairdb.metadata" (list . "coordinator" "server") | nindent 2 }}
spec:
  secretName: {{ include "pairdb.tlsSecret" (list . "server") }}
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    {{- toYaml $issuer | nindent 4 }}
  usages: [digital signature, server auth]
  ipAddresses: [127.0.0.1]
  dnsNames:
    - localhost
    {{- range $service := list "coordinator" "coordinator-pods" }}
    - {{ $name }}-{{ $service }}
    - {{ $name }}-{{ $service }}.{{ $domain }}
    {{- end }}
    {{- range .Values.tls.hosts }}
    - {{ . | quote }}
    {{- end }}
{{- if not .Values.combined }}
---
# Storage nodes accept only clients with this name.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "pairdb.metadata" (list . "coordinator") | nindent 2 }}
spec:
  secretName: {{ include "pairdb.tlsSecret" (list . "coordinator") }}
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    {{- toYaml $issuer | nindent 4 }}
  usages: [digital signature, client auth]
  dnsNames: [coordinator]
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "pairdb.metadata" (list . "storage") | nindent 2 }}
spec:
  secretName: {{ include "pairdb.tlsSecret" (list . "storage") }}
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    {{- toYaml $issuer | nindent 4 }}
  usages: [digital signature, server auth{{ if .Values.combined }}, client auth{{ end }}]
  dnsNames: ["*.{{ $name }}-storage.{{ $domain }}"{{ if .Values.combined }}, coordinator{{ end }}]
{{- end }}
