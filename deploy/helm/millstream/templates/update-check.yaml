{{- /* Rollbacks and Argo CD skip millstream.unsafeUpdate, because they render nothing against the cluster. This hook replaces it. */}}
{{- $highestPods := list }}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
  {{- if and (gt (int .replicas) 1) (eq (include "millstream.podManagementPolicy" (list $ $workload)) "Parallel") }}
    {{- $highestPods = append $highestPods (printf "%s-%d.%s.%s.svc" .name (sub .replicas 1) .name $.Release.Namespace) }}
  {{- end }}
{{- end }}
{{- /* `helm template` prints hooks too, and `kubectl apply` would run them as ordinary Jobs. */}}
{{- if and $highestPods (not .Values.maintenance.holdUpdate) (or .Values.preUpgradeCheck (include "millstream.isConnected" .)) }}
{{- $component := dict "app.kubernetes.io/component" "update-check" }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "millstream.metadata" (list . (printf "%s-update-check" (include "millstream.fullname" .)) $component) | nindent 2 }}
  annotations:
    helm.sh/hook: pre-rollback{{ if .Values.preUpgradeCheck }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "millstream.jobPod" (list . $component) | nindent 4 }}
      {{- /* Argo CD runs this hook before the first installation too, when the account does not exist yet. */}}
      {{- if not .Values.preUpgradeCheck }}
      serviceAccountName: {{ include "millstream.serviceAccount" . | quote }}
      {{- end }}
      containers:
        - name: check
          {{- include "millstream.jobContainer" . | nindent 10 }}
          command: [python, -m, millstream_server.node.stateful_set]
          args: {{ prepend $highestPods "9644" | toJson }}
{{- end }}
