{{/* The two rules that spread the pods of a StatefulSet over hosts, as a JSON object by mode. Takes (list ROOT WORKLOAD). */}}
{{- define "millstream.hostRules" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "millstream.workloadSelector" . | fromYaml)) -}}
{{- /* A spread constraint would still allow two pods on a host if there are fewer hosts than pods. */ -}}
{{- dict "required" $term "preferred" (merge (dict "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway") $term) | toJson -}}
{{- end -}}

{{/*
The effective spread.hosts of a StatefulSet. Takes (list ROOT WORKLOAD). An existing one keeps its own, because its volumes may be bound
to a shared host. A coordinator has no volume, so sharing a host endangers no data.
*/}}
{{- define "millstream.hostSpread" -}}
{{- $root := first . -}}
{{- $isNewWithData := and (last .).storage $root.Release.IsInstall -}}
{{- $root.Values.spread.hosts | default (include "millstream.installed" . | fromJson).hostSpread | default (empty $isNewWithData | ternary "preferred" "required") -}}
{{- end -}}

{{/* The effective spread.hosts of each workload, as a JSON object by component. */}}
{{- define "millstream.hostSpreads" -}}
{{- $modes := dict -}}
{{- range include "millstream.workloads" . | fromJsonArray -}}
  {{- $_ := set $modes .component (include "millstream.hostSpread" (list $ .)) -}}
{{- end -}}
{{- toJson $modes -}}
{{- end -}}

{{/* A line if a new installation has too few hosts for the default of spread.hosts. */}}
{{- define "millstream.missingHosts" -}}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
  {{- $isDefault := not (or $.Values.spread.hosts (include "millstream.installed" (list $ .) | fromJson).hostSpread) }}
  {{- if and $isDefault (gt (int .replicas) 1) (eq (include "millstream.hostSpread" (list $ .)) "required") }}
    {{- with include "millstream.hosts (without the permission to list nodes, set spread.hosts=required)" . }}
      {{- if lt (int .) (int $workload.replicas) }}
The {{ $workload.replicas }} pods of {{ $workload.name }} need different hosts, so that losing a host loses no data, but only {{ . }} can run them. For a trial, set shape=single or spread.hosts=preferred. If an autoscaler adds hosts, set spread.hosts=required.
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{/*
The number of hosts that admit a workload's pods, or nothing if Helm sees no hosts. Takes the workload. A template cannot catch the
error of a forbidden lookup, but Helm prints the template's name with it.
*/}}
{{- define "millstream.hosts (without the permission to list nodes, set spread.hosts=required)" -}}
{{- $workload := . -}}
{{- with (lookup "v1" "Node" "" "").items -}}
  {{- $count := 0 -}}
  {{- range $node := . -}}
    {{- $admits := not (dig "spec" "unschedulable" false $node) -}}
    {{- range $label, $value := $workload.nodeSelector -}}
      {{- if ne (dig "metadata" "labels" $label "" $node) $value }}{{ $admits = false }}{{ end -}}
    {{- end -}}
    {{- range $taint := dig "spec" "taints" list $node -}}
      {{- /* Kubernetes' own taints are temporary. */ -}}
      {{- $isTolerated := or (eq .effect "PreferNoSchedule") (hasPrefix "node.kubernetes.io/" .key) -}}
      {{- range $workload.tolerations -}}
        {{- $matchesValue := or (eq (.operator | default "") "Exists") (eq (.value | default "") ($taint.value | default "")) -}}
        {{- if and $matchesValue (eq (.key | default $taint.key) $taint.key) (eq (.effect | default $taint.effect) $taint.effect) -}}
          {{- $isTolerated = true -}}
        {{- end -}}
      {{- end -}}
      {{- $admits = and $admits $isTolerated -}}
    {{- end -}}
    {{- if $admits }}{{ $count = add1 $count }}{{ end -}}
  {{- end -}}
  {{- $count -}}
{{- end -}}
{{- end -}}
