{{/*
The modes that are weaker than those of the installed release, one line for each. Takes (list ROOT INSTALLED_MODES).
A listener that is added or removed has nothing to compare.
*/}}
{{- define "millstream.weakerModes" -}}
{{- $modes := include "millstream.authModes" (first .) | fromJson -}}
{{- $strength := dict "off" 0 "optional" 1 "audit" 1 "required" 2 "enforce" 2 -}}
{{- /* Clients need no certificate on a listener that requires them to authenticate. */ -}}
{{- $replacedBy := dict "tls.clientAuth" "auth.authentication" "external.tls.clientAuth" "external.authentication" -}}
{{- range $name, $installed := last . }}
  {{- with get $modes $name }}
    {{- if and (lt (get $strength .) (get $strength $installed)) (ne (get $modes (get $replacedBy $name)) "required") }}
These values weaken {{ $name }} from {{ $installed }} to {{ . }}.
    {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* The changes that would harm the installed cluster, one line for each. `helm template` finds no objects, and so no problems. */}}
{{- define "millstream.upgradeProblems" -}}
{{- $name := printf "%s-identity" (include "millstream.fullname" .) -}}
{{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
  {{- $isOwn := eq (dig "metadata" "labels" "app.kubernetes.io/instance" "" .) $.Release.Name }}
  {{- if and $isOwn .immutable (dig "data" "MILLSTREAM_CONTROLLER__QUORUM__VOTERS" "" .) }}
    {{- $voters := .data.MILLSTREAM_CONTROLLER__QUORUM__VOTERS }}
    {{- $restart := printf "To start again without the data, uninstall the release, and delete its volume claims and the ConfigMap %s." .metadata.name }}
    {{- if ne .metadata.name $name }}
fullnameOverride cannot be changed, because the renamed pods would start with empty volumes. {{ $restart }}
    {{- else if ne $voters (include "millstream.voters" $) }}
The shape and the number of metadata nodes cannot be changed. The volumes of this release belong to the voters {{ $voters }}. {{ $restart }}
    {{- else if ne .data.MILLSTREAM_CLUSTER__ID (include "millstream.clusterId" $) }}
clusterId cannot be changed. The volumes of this release belong to the cluster {{ .data.MILLSTREAM_CLUSTER__ID }}. {{ $restart }}
    {{- end }}
    {{- $weaker := include "millstream.weakerModes" (list $ (dig "metadata" "annotations" "millstream/auth-modes" "{}" . | fromJson)) }}
    {{- if and $weaker (not $.Values.maintenance.allowWeakerAuth) }}
      {{- $weaker }}
An upgrade with --set or --values drops the earlier values, such as auth.enabled. Pass all of them again, or add --reuse-values. To weaken authentication or authorization on purpose, set maintenance.allowWeakerAuth=true.
    {{- end }}
  {{- end }}
{{- end }}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
  {{- $installed := include "millstream.installed" (list $ $workload) | fromJson }}
  {{- if and (has "broker" .roles) (lt (int .replicas) (int $installed.replicas)) (not $.Values.maintenance.allowScaleDown) }}
Going from {{ $installed.replicas }} to {{ .replicas }} brokers loses the replicas on the last pods. To keep them, set {{ .component }}.replicas={{ $installed.replicas }}. To remove them, run `millstream broker decommission` for them, and then set maintenance.allowScaleDown=true.
  {{- end }}
  {{- include "millstream.droppedRetention" (list $ $workload $installed) }}
  {{- /* A change of tls.enabled stops all pods anyway. */}}
  {{- if eq (dig "hasTls" $.Values.tls.enabled $installed) $.Values.tls.enabled }}
    {{- include "millstream.unsafeUpdate" (list $ $workload) }}
  {{- end }}
  {{- include "millstream.changedArchive" (list $ $installed) }}
  {{- with $installed.storage }}
    {{- if ne (.className | default "") ($workload.storage.className | default "") }}
{{ $workload.component }}.storage.className cannot be changed, because existing volumes keep their class.
    {{- end }}
    {{- if and $installed.hasStatefulSet (lt $installed.growth 0.0) }}
Volumes cannot shrink from {{ .size }} to {{ $workload.storage.size }}. Set {{ $workload.component }}.storage.size={{ .size }}.
    {{- else if and $installed.growth $.Release.IsUpgrade $installed.checksum (ne $installed.checksum (include "millstream.checksumWithoutStorage" $)) }}
Change {{ $workload.component }}.storage.size in an upgrade of its own, with --reuse-values and the installed version of the chart. `helm rollback` cannot undo a change of the size, so it could not undo the other changes either.
    {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{/*
A line if the values no longer have log.retention.ms, and its default is shorter.
Takes (list ROOT WORKLOAD INSTALLED).
*/}}
{{- define "millstream.droppedRetention" -}}
{{- $values := (first .).Values -}}
{{- $workload := index . 1 -}}
{{- $given := include "millstream.variables" (merge dict $values.settings ($workload.settings | default dict)) | fromJson -}}
{{- range concat $values.extraEnv ($workload.extraEnv | default list) }}
  {{- $_ := set $given .name true }}
{{- end }}
{{- $variable := "MILLSTREAM_LOG__RETENTION__MS" }}
{{- $before := get (last .).variables $variable }}
{{- $beforeMs := include "millstream.milliseconds" $before | float64 }}
{{- if and (not (hasKey $given $variable)) (or (lt $beforeMs 0.0) (gt $beforeMs 604800000.0)) }}
These values drop the setting log.retention.ms={{ $before }}, and its default keeps data for only 7 days. Pass all earlier values again, or add --reuse-values. To shorten the retention on purpose, set log.retention.ms=7d in settings.
{{- end }}
{{- end -}}

{{/* What the user must delete before this upgrade, one line for each. */}}
{{- define "millstream.manualSteps" -}}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
  {{- $installed := include "millstream.installed" (list $ $workload) | fromJson }}
  {{- $selected := printf "--namespace %s --selector app.kubernetes.io/name=millstream,app.kubernetes.io/instance=%s" $.Release.Namespace $.Release.Name }}
  {{- if and (hasKey $installed "hasTls") (ne $installed.hasTls $.Values.tls.enabled) }}
A rolling update cannot change tls.enabled, because nodes with and without TLS cannot connect. Stop the cluster first with `kubectl delete statefulset,pod {{ $selected }} --cascade=foreground`, which keeps its data.
  {{- end }}
  {{- if and $installed.policy (ne $installed.policy (include "millstream.podManagementPolicy" (list $ $workload))) }}
Kubernetes cannot change podManagementPolicy in a StatefulSet. Run `kubectl delete statefulset --namespace {{ $.Release.Namespace }} {{ .name }} --cascade=orphan`, which keeps the pods running, and upgrade again.
  {{- end }}
  {{- if and $installed.hasStatefulSet $installed.growth }}
Kubernetes cannot change {{ .component }}.storage.size in a StatefulSet. Expand each volume claim, run `kubectl delete statefulset --namespace {{ $.Release.Namespace }} {{ .name }} --cascade=orphan`, which keeps the pods running, and upgrade again.
  {{- end }}
{{- end }}
{{- end -}}

{{/* The operators and Secrets that the values need and that Kubernetes does not have, one line for each. */}}
{{- define "millstream.missingPrerequisites" -}}
{{- $values := .Values -}}
{{- if and $values.tls.enabled (not $values.tls.existingSecret) (not (.Capabilities.APIVersions.Has "cert-manager.io/v1")) }}
tls.enabled needs cert-manager, which this Kubernetes cluster does not have. Install it, or set tls.existingSecret.
{{- end }}
{{- if and (or $values.monitoring.podMonitor.enabled $values.monitoring.rules.enabled) (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1")) }}
monitoring.podMonitor and monitoring.rules need the Prometheus operator, which this Kubernetes cluster does not have.
{{- end }}
{{- range $kind, $name := dict "Secret" ($values.archive).existingSecret "PersistentVolumeClaim" ($values.archive).existingClaim }}
  {{- if and $name (not (lookup "v1" $kind $.Release.Namespace $name)) }}
Create the {{ $kind }} {{ $name }} first, because the pods cannot start without it.
  {{- end }}
{{- end }}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
  {{- range include "millstream.secretVolumes" (list $ $workload) | fromYamlArray }}
    {{- with $secret := .secret }}
      {{- $found := lookup "v1" "Secret" $.Release.Namespace .secretName }}
      {{- range .items }}
        {{- if not $found }}
Create the Secret {{ $secret.secretName }} first, because the pods cannot start without it.
        {{- else if not (dig "data" .key "" $found) }}
Add the key {{ .key }} to the Secret {{ $secret.secretName }} first, because the pods cannot start without it.
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end -}}
