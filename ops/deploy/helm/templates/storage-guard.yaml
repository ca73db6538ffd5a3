{{- /*
No ready storage pod may be stopped while another is not ready, or keys lose their quorum. But a rolling update
looks only at the pods that it has replaced, and ignores the disruption budget. OrderedReady would look at all,
but it creates no pod before the previous one is ready, and no pod becomes ready alone.
*/}}
{{- $set := print (include "pairdb.name" .) "-storage" }}
{{- $name := printf "pairdb.%s.%s" .Release.Namespace $set }}
{{- $selector := dict "matchLabels" (include "pairdb.selector" (list . "storage") | fromYaml) }}
{{- $guard := .Values.storage.guard | default "policy" }}
{{- $advice := "wait, or for a repair set storage.guard=none; see ops/docs/operations/kubernetes.md" }}

{{- /*
This check refuses to begin such an update, also with --no-hooks. The policy below covers the tools for which
lookup finds nothing, rollbacks, and a pod that fails later. It would come too late for the upgrade that creates it.
*/}}
{{- if ne $guard "none" }}
{{- $before := lookup "apps/v1" "StatefulSet" .Release.Namespace $set | dig "spec" "replicas" 0 }}
{{- $staying := min $before .Values.storage.replicas | int }}
{{- $ready := list }}
{{- $unready := list }}
{{- range until $staying }}
{{- $podName := printf "%s-%d" $set . }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- $isRunning := eq (dig "status" "phase" "" $pod) "Running" }}
{{- if and $isReady $isRunning (not (dig "metadata" "deletionTimestamp" "" $pod)) }}
{{- $ready = append $ready $podName }}
{{- else if lt (add1 .) $staying }}{{/* The update begins with the last pod, and waits for it. */}}
{{- $unready = append $unready $podName }}
{{- end }}
{{- end }}
{{- if and $ready $unready }}
{{- fail (printf "%s is not ready, and the upgrade could stop a second storage pod; %s" (first $unready) $advice) }}
{{- end }}
{{- end }}

{{- if eq $guard "policy" }}
{{- $metadata := omit (include "pairdb.metadata" (list . "storage") | fromYaml) "namespace" | merge (dict "name" $name) }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  # The rule is checked against each storage pod, as params. The StatefulSet's status would not do:
  # once a policy for that kind has been deleted, the API server never refreshes its copy again.
  paramKind: {apiVersion: v1, kind: Pod}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector: {{ toJson $selector }}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE]}
  variables:
    # The pod of a removed machine has failed, but keeps its condition Ready. It starts again only once it is deleted.
    {{- range $variable, $pod := dict "deletedIsReady" "oldObject" "otherIsReady" "params" }}
    - name: {{ $variable }}
      expression: >-
        !has({{ $pod }}.metadata.deletionTimestamp) && has({{ $pod }}.status.conditions) &&
        has({{ $pod }}.status.phase) && {{ $pod }}.status.phase == 'Running' &&
        {{ $pod }}.status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')
    {{- end }}
  validations:
    - expression: >-
        !variables.deletedIsReady || variables.otherIsReady || params.metadata.name == oldObject.metadata.name ||
        has(namespaceObject.metadata.deletionTimestamp)
      messageExpression: >-
        params.metadata.name + ' is not ready, so no other storage pod may stop; {{ $advice }}'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
  paramRef:
    namespace: {{ quote .Release.Namespace }}
    selector: {{ toJson $selector }}
    parameterNotFoundAction: Allow
{{- end }}
