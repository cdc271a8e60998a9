{{- if .Values.external.enabled }}
{{- $brokers := include "millstream.workloadWith" (list . "broker") | fromJson }}
{{- $name := printf "%s-external" (include "millstream.fullname" .) }}
{{- $selector := include "millstream.workloadSelector" (list . $brokers) }}
{{ include "millstream.externalService" (dict "root" . "name" $name "selector" $selector "pod" "" "nodePort" 0) }}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
{{- if .hasClients }}
{{- $selector = include "millstream.workloadSelector" (list $ .) }}
{{- range $index := until (int .replicas) }}
{{- $pod := printf "%s-%d" $workload.name $index }}
{{- $nodePort := add $workload.nodePort (mul 2 $index) }}
---
{{ include "millstream.externalService" (dict "root" $ "name" (printf "%s-external" $pod) "selector" $selector "pod" $pod "nodePort" $nodePort) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
