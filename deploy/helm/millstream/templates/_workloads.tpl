{{/*
The StatefulSets of the shape, as a JSON list. Each has the user's values over its defaults, and:
  roles     the roles of its nodes
  idPrefix  the digits before the pod's index in node.id
  voters    how many of its first pods are metadata nodes
  nodePort  the distance of its first pod's node port from external.nodePort.first
*/}}
{{- define "millstream.workloads" -}}
{{- $all := list "broker" "metadata" "coordinator" -}}
{{- $defaults := dict
  "node" (dict "roles" $all "idPrefix" "10" "nodePort" 2 "replicas" (eq .Values.shape "single" | ternary 1 3) "size" "64Gi" "memory" (list "1Gi" "4Gi") "grace" 120)
  "metadata" (dict "roles" (list "metadata") "idPrefix" "10" "replicas" 3 "size" "8Gi" "memory" (list "512Mi" "1Gi") "grace" 90)
  "broker" (dict "roles" (list "broker") "idPrefix" "20" "nodePort" 2 "replicas" 3 "size" "64Gi" "memory" (list "1Gi" "3Gi") "grace" 120)
  "coordinator" (dict "roles" (list "coordinator") "idPrefix" "30" "nodePort" 100 "replicas" 2 "memory" (list "512Mi" "1Gi") "grace" 90)
-}}
{{- $workloads := list -}}
{{- range $component := eq .Values.shape "separate" | ternary (list "metadata" "broker" "coordinator") (list "node") -}}
  {{- $default := get $defaults $component -}}
  {{- $given := get $.Values $component | default dict -}}
  {{- $workload := pick $default "roles" "idPrefix" "nodePort" "replicas" -}}
  {{- $_ := set $workload "component" $component -}}
  {{- $_ = set $workload "name" (printf "%s-%s" (include "millstream.fullname" $) $component) -}}
  {{- $_ = set $workload "terminationGracePeriodSeconds" $default.grace -}}
  {{- range $source := list (pick $.Values.AsMap "nodeSelector" "tolerations" "affinity") $given -}}
    {{- range $key, $value := $source -}}
      {{- $_ = set $workload $key $value -}}
    {{- end -}}
  {{- end -}}
  {{- $resources := dict "requests" (dict "cpu" "250m" "memory" (first $default.memory)) "limits" (dict "memory" (last $default.memory)) -}}
  {{- range $kind, $amounts := $given.resources -}}
    {{- range $resource, $amount := $amounts -}}
      {{- if eq (toString $amount) "" -}}
        {{- $_ = unset (get $resources $kind) $resource -}}
      {{- else -}}
        {{- $_ = set (get $resources $kind) $resource $amount -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- $_ = set $workload "resources" $resources -}}
  {{- if $default.size -}}
    {{- $_ = set $workload "storage" (merge (deepCopy ($given.storage | default dict)) (dict "size" $default.size)) -}}
  {{- end -}}
  {{- $_ = set $workload "voters" (get (dict "node" $default.replicas "metadata" $workload.replicas) $component | default 0) -}}
  {{- $_ = set $workload "hasClients" (ne $component "metadata") -}}
  {{- $workloads = append $workloads $workload -}}
{{- end -}}
{{- toJson $workloads -}}
{{- end -}}

{{/* The workload whose nodes have a role, as JSON. Takes (list ROOT ROLE). */}}
{{- define "millstream.workloadWith" -}}
{{- range include "millstream.workloads" (first .) | fromJsonArray -}}
{{- if has (last $) .roles }}{{ toJson . }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "millstream.voters" -}}
{{- $workload := include "millstream.workloadWith" (list . "metadata") | fromJson -}}
{{- range $index := until (int $workload.voters) -}}
{{ if $index }},{{ end }}{{ $workload.idPrefix }}{{ $index }}@{{ $workload.name }}-{{ $index }}.{{ $workload.name }}:9092
{{- end -}}
{{- end -}}

{{/* The ports of a Service inside Kubernetes. Takes (list ROOT WORKLOAD). */}}
{{- define "millstream.servicePorts" -}}
{{- $values := (first .).Values -}}
- name: grpc
  port: 9092
  appProtocol: {{ $values.tls.enabled | ternary "https" "kubernetes.io/h2c" }}
{{- if and $values.kafka.enabled (last .).hasClients }}
- name: kafka
  port: 9093
  appProtocol: tcp
{{- end }}
{{- end -}}
