{{/* Not empty if Helm can read the cluster. An API server returns a list even if the namespace does not exist yet. */}}
{{- define "millstream.isConnected" -}}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/*
The podManagementPolicy of a StatefulSet. Takes (list ROOT WORKLOAD). Kubernetes cannot change it, so an existing StatefulSet keeps
its own. `helm template` cannot see whether one exists, and so renders the policy of the charts before 0.7.0.
*/}}
{{- define "millstream.podManagementPolicy" -}}
{{- $root := first . -}}
{{- if gt (int (last .).voters) 1 -}}
  {{- /* The metadata nodes of a new cluster are ready only once all of them run. */ -}}
  Parallel
{{- else -}}
  {{- $isConnected := not (empty (include "millstream.isConnected" $root)) -}}
  {{- $installed := include "millstream.installed" . | fromJson -}}
  {{- coalesce $root.Values.podManagementPolicy $installed.policy ($isConnected | ternary "Parallel" "OrderedReady") -}}
{{- end -}}
{{- end -}}

{{/*
A line if the upgrade would stop a ready pod while another is not ready. Takes (list ROOT WORKLOAD). With Parallel, Kubernetes before
1.37 replaces the highest outdated pod without looking at the lower ones. This check covers the first pod of an update. For the later
ones, each updated node delays its readiness (see the setting statefulset.revision).
*/}}
{{- define "millstream.unsafeUpdate" -}}
{{- $root := first . -}}
{{- $workload := last . -}}
{{- if and (eq (include "millstream.podManagementPolicy" .) "Parallel") (not $root.Values.maintenance.holdUpdate) }}
  {{- $checksum := include "millstream.templateChecksum" . }}
  {{- $stopped := "" }}
  {{- $unready := list }}
  {{- range $index := untilStep (sub $workload.replicas 1 | int) -1 -1 }}
    {{- $name := printf "%s-%d" $workload.name $index }}
    {{- $pod := lookup "v1" "Pod" $root.Release.Namespace $name }}
    {{- $isReady := false }}
    {{- range dig "status" "conditions" list $pod }}
      {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end }}
    {{- end }}
    {{- if not $isReady }}
      {{- $unready = append $unready $name }}
    {{- else if and (not $stopped) (not $unready) (ne $checksum (dig "metadata" "annotations" "checksum/template" "" $pod)) }}
      {{- $stopped = $name }}
    {{- end }}
  {{- end }}
  {{- if and $stopped $unready }}
This upgrade would stop {{ $stopped }} while other pods are not ready: {{ join ", " $unready }}. Wait for them. If they need these values to recover, upgrade with maintenance.holdUpdate=true, delete them, and upgrade without that value when they are ready.
  {{- end }}
{{- end }}
{{- end -}}
