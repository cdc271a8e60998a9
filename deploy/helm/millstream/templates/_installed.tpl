{{/*
The state of a workload in Kubernetes, as a JSON object. Takes (list ROOT WORKLOAD). Some procedures delete the StatefulSet before
the upgrade, so each fact also has a source that outlives it.
  hasStatefulSet  whether the StatefulSet exists
  policy          its podManagementPolicy
  replicas        the number of pods that have data
  variables       the environment of the pods
  hasTls          whether the pods use TLS; absent if there is neither a StatefulSet nor a pod
  hostSpread      their spread.hosts; absent in a new installation
  storage         the size and className of the volumes; absent if there are none
  growth          the bytes that the values add to that size
  checksum        the installed millstream.checksumWithoutStorage
*/}}
{{- define "millstream.installed" -}}
{{- $namespace := (first .).Release.Namespace -}}
{{- $name := include "millstream.fullname" (first .) -}}
{{- $workload := last . -}}
{{- $recorded := lookup "v1" "ConfigMap" $namespace (printf "%s-identity" $name) | dig "metadata" "annotations" dict -}}
{{- $state := dict
  "replicas" 0
  "variables" (lookup "v1" "ConfigMap" $namespace $name | dig "data" dict)
  "checksum" (get $recorded "millstream/checksum-without-storage")
-}}
{{- $pod := dict -}}
{{- with (lookup "apps/v1" "StatefulSet" $namespace $workload.name).spec -}}
  {{- $pod = .template.spec -}}
  {{- $_ := set (set $state "hasStatefulSet" true) "replicas" .replicas -}}
  {{- $_ = set $state "policy" .podManagementPolicy -}}
  {{- range .volumeClaimTemplates -}}
    {{- $_ = set $state "storage" (dict "size" .spec.resources.requests.storage "className" .spec.storageClassName) -}}
  {{- end -}}
{{- else -}}
  {{- if $recorded -}}
    {{- $pod = (lookup "v1" "Pod" $namespace (printf "%s-0" $workload.name)).spec -}}
    {{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items -}}
      {{- if regexMatch (printf "^data-%s-[0-9]+$" $workload.name) .metadata.name -}}
        {{- $_ := set $state "replicas" (regexFind "[0-9]+$" .metadata.name | add1 | max $state.replicas) -}}
        {{- $_ = set $state "storage" (get (dig "millstream/storage" "{}" $recorded | fromJson) $workload.component) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with $recorded -}}
  {{- /* The charts before 0.8.0 recorded nothing, and had the default preferred. */ -}}
  {{- $_ := set $state "hostSpread" (get (dig "millstream/host-spread" "{}" . | fromJson) $workload.component | default "preferred") -}}
{{- end -}}
{{- $hostRules := include "millstream.hostRules" . | fromJson -}}
{{- with $pod -}}
  {{- /* The round trip gives numbers the same type as those of the rules. */ -}}
  {{- $spec := toJson . | fromJson -}}
  {{- if has $hostRules.preferred (dig "topologySpreadConstraints" list $spec) -}}
    {{- $_ := set $state "hostSpread" "preferred" -}}
  {{- else -}}
    {{- $terms := dig "affinity" "podAntiAffinity" "requiredDuringSchedulingIgnoredDuringExecution" list $spec -}}
    {{- $_ := set $state "hostSpread" (has $hostRules.required $terms | ternary "required" "none") -}}
  {{- end -}}
  {{- $_ := set $state "hasTls" false -}}
  {{- range .volumes -}}
    {{- if eq .name "tls" }}{{ $_ = set $state "hasTls" true }}{{ end -}}
  {{- end -}}
  {{- range .containers -}}
    {{- range .env }}{{ $_ = set $state.variables .name .value }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- with $state.storage -}}
  {{- /* Kubernetes stores 1024Gi as 1Ti, so the texts cannot be compared. */ -}}
  {{- $_ := set $state "growth" (subf (include "millstream.quantity" $workload.storage.size) (include "millstream.quantity" .size)) -}}
{{- end -}}
{{- toJson $state -}}
{{- end -}}

{{/* The storage of each workload, as a JSON object by component. */}}
{{- define "millstream.storage" -}}
{{- $storage := dict -}}
{{- range include "millstream.workloads" . | fromJsonArray -}}
  {{- $_ := set $storage .component .storage -}}
{{- end -}}
{{- toJson $storage -}}
{{- end -}}

{{/* A checksum that changes with the chart's version, and with every lasting value other than storage. */}}
{{- define "millstream.checksumWithoutStorage" -}}
{{- $parts := list .Chart.Version (omit .Values.AsMap "node" "metadata" "broker" "coordinator" "maintenance" "global") -}}
{{- range include "millstream.workloads" . | fromJsonArray -}}
  {{- $parts = append $parts (omit . "storage") -}}
{{- end -}}
{{- toJson $parts | sha256sum -}}
{{- end -}}
