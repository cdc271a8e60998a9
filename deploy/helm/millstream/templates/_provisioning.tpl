{{/* The file for `millstream cluster apply`, as JSON. Empty if there is nothing to apply. */}}
{{- define "millstream.declaration" -}}
{{- /* With --reuse-values, a release of an older chart lacks this value. */ -}}
{{- with .Values.provisioning -}}
  {{- $hasAlerts := or (.alerts).rules (.alerts).destinations (.alerts).prune -}}
  {{- /* The upgrade that removes the last entries must revoke their grants, and so must its repetitions after a failure. */ -}}
  {{- $installed := include "millstream.installedProvisioning" $ | fromJson -}}
  {{- /* `helm template` cannot see the installed release, which may therefore have declared grants. */ -}}
  {{- $mayHaveGranted := or $installed.source (not (include "millstream.isConnected" $)) -}}
  {{- $mayRevoke := and $.Values.auth.enabled (or $installed.hasAcls .confirm (and $mayHaveGranted (include "millstream.provisioningLogsIn" $))) -}}
  {{- if or .topics .users .acls .parsers .policies $hasAlerts $mayRevoke -}}
    {{- $users := list -}}
    {{- range $index, $user := .users -}}
      {{- $users = append $users (dict "name" .name "passwordFile" (printf "password-%d" $index)) -}}
    {{- end -}}
    {{- $declaration := dict "topics" (.topics | default list) "users" $users "acls" (.acls | default list) -}}
    {{- if $.Values.auth.enabled -}}
      {{- $_ := set $declaration "source" "helm" -}}
    {{- end -}}
    {{- with .parsers -}}
      {{- $_ := set $declaration "parsers" . -}}
    {{- end -}}
    {{- with .policies -}}
      {{- $_ := set $declaration "policies" . -}}
    {{- end -}}
    {{- if $hasAlerts -}}
      {{- $destinations := list -}}
      {{- range $index, $destination := .alerts.destinations -}}
        {{- $url := empty .urlSecret | ternary (dict "url" .url) (dict "urlFile" (printf "url-%d" $index)) -}}
        {{- $declared := merge $url (pick . "name" "kind" "recipients" "sender" "body" "contentType") -}}
        {{- $headers := list -}}
        {{- range $number, $header := .headers -}}
          {{- $value := empty .valueSecret | ternary (dict "value" .value) (dict "valueFile" (printf "header-%d-%d" $index $number)) -}}
          {{- $headers = append $headers (merge $value (pick . "name")) -}}
        {{- end -}}
        {{- with $headers -}}
          {{- $_ := set $declared "headers" . -}}
        {{- end -}}
        {{- $destinations = append $destinations $declared -}}
      {{- end -}}
      {{- /* Adopting keeps the rules working when a later upgrade turns on auth. */ -}}
      {{- $_ := set $declaration "alerts" (merge (dict "source" "helm" "adopt" true "destinations" $destinations) (pick .alerts "rules" "prune")) -}}
    {{- end -}}
    {{- toPrettyJson $declaration -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
The provisioning of the installed release, as a JSON object.
  hasAcls   whether it declares ACLs
  source    the name under which it adopts grants, if any
  usedCode  the last value of provisioning.confirm that confirmed an upgrade
*/}}
{{- define "millstream.installedProvisioning" -}}
{{- $found := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-provisioning" (include "millstream.fullname" .)) -}}
{{- $declaration := dig "data" "declaration.json" "{}" $found | fromJson -}}
{{- dict "hasAcls" (not (empty $declaration.acls)) "source" $declaration.source "usedCode" (dig "metadata" "annotations" "millstream/used-confirmation" "" $found) | toJson -}}
{{- end -}}

{{/* Not empty if the Job logs in with the admin token. */}}
{{- define "millstream.provisioningLogsIn" -}}
{{- if and .Values.auth.adminTokenSecret (or .Values.tls.enabled .Values.auth.allowPlaintextCredentials) }}true{{ end -}}
{{- end -}}

{{/* The declarations that the Job could not apply, one line for each. */}}
{{- define "millstream.provisioningProblems" -}}
{{- $auth := .Values.auth -}}
{{- $brokers := (include "millstream.workloadWith" (list . "broker") | fromJson).replicas -}}
{{- with .Values.provisioning }}
  {{- if not $auth.enabled }}
    {{- if or .users .acls }}
provisioning.users and provisioning.acls have no effect without auth.enabled=true.
    {{- end }}
  {{- else if and (not (include "millstream.provisioningLogsIn" $)) (or .users (eq $auth.authentication "required") (eq $auth.authorization "enforce")) }}
provisioning logs in with the admin token. Set auth.adminTokenSecret, and tls.enabled=true or auth.allowPlaintextCredentials=true.
  {{- end }}
  {{- range $kind, $entries := dict "topics" .topics "users" .users "parsers" .parsers "policies" .policies "alerts.rules" (.alerts).rules "alerts.destinations" (.alerts).destinations }}
    {{- $names := list }}
    {{- range $entries }}
      {{- if has .name $names }}
provisioning.{{ $kind }} declares {{ .name }} more than once.
      {{- end }}
      {{- $names = append $names .name }}
    {{- end }}
  {{- end }}
  {{- range .topics }}
    {{- if gt (int .replicationFactor) (int $brokers) }}
The replicationFactor of the topic {{ .name }} is higher than the number of brokers, which is {{ $brokers }}.
    {{- end }}
  {{- end }}
  {{- range .parsers }}
    {{- if ne 1 (len (compact (list .pattern .regex .nginx .python .logback))) }}
The parser {{ .name }} in provisioning.parsers needs exactly one of pattern, regex, nginx, python and logback.
    {{- end }}
  {{- end }}
  {{- range .policies }}
    {{- $masks := or .mask .fields .regexes }}
    {{- if ne 1 (len (compact (list $masks .drop .sample))) }}
The policy {{ .name }} in provisioning.policies needs exactly one action: a mask (mask, fields or regexes), drop or sample.
    {{- else if and .hash (not $masks) }}
The policy {{ .name }} in provisioning.policies masks nothing, so it cannot have hash.
    {{- end }}
  {{- end }}
  {{- range (.alerts).destinations }}
    {{- if eq (empty .url) (empty .urlSecret) }}
The destination {{ .name }} in provisioning.alerts needs exactly one of urlSecret and url.
    {{- end }}
    {{- if and (eq .kind "email") (not (and .recipients .sender)) }}
The destination {{ .name }} in provisioning.alerts needs recipients and a sender.
    {{- end }}
    {{- if and (eq .kind "template") (not .body) }}
The destination {{ .name }} in provisioning.alerts needs a body.
    {{- end }}
    {{- $destination := .name }}
    {{- range .headers }}
      {{- if eq (empty .value) (empty .valueSecret) }}
Each header of the destination {{ $destination }} in provisioning.alerts needs exactly one of valueSecret and value.
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range (.alerts).rules }}
    {{- $onLines := compact (list (hasKey . "above") (hasKey . "below") .silence .newPattern) }}
    {{- if ne 1 (len (concat $onLines (compact (list .lag (hasKey . "backlog") .retention .watch)))) }}
The rule {{ .name }} in provisioning.alerts needs exactly one of above, below, silence, newPattern, lag, backlog, retention and watch.
    {{- else if and $onLines (not .topics) }}
The rule {{ .name }} in provisioning.alerts needs topics.
    {{- end }}
  {{- end }}
  {{- range .acls }}
    {{- if not (or .topics .groups .transactionalIds .cluster) }}
An ACL of {{ .user }} in provisioning.acls needs topics, groups, transactionalIds or cluster.
    {{- end }}
  {{- end }}
{{- end }}
{{- end -}}
