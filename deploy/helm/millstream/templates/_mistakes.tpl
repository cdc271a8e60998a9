{{/*
The common mistakes in a single value, one line for each. values.schema.json lets them pass, because its errors cannot give a
remedy, and would print a secret.
*/}}
{{- define "millstream.mistakes" -}}
{{- $values := .Values -}}

{{- include "millstream.settingMistakes" (list "settings" "" $values.settings) }}
{{- range $index, $topic := ($values.provisioning).topics }}
  {{- include "millstream.settingMistakes" (list (printf "provisioning.topics[%d].settings" $index) "" .settings) }}
{{- end }}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
  {{- include "millstream.settingMistakes" (list (printf "%s.settings" .component) "" .settings) }}
  {{- if .storage }}
    {{- $size := toString .storage.size }}
    {{- if not (regexMatch "^[1-9][0-9]*[MGT]i?$" $size) }}
      {{- $example := "500Gi" }}
      {{- if regexMatch `^[0-9]*\.[0-9]+[GT]i?$` $size }}
        {{- $unit := regexFind "[GT]i?" $size | replace "G" "M" | replace "T" "G" }}
        {{- $count := divf (include "millstream.quantity" $size) (include "millstream.quantity" (print 1 $unit)) }}
        {{- $example = print (ceil $count | int64) $unit }}
      {{- end }}
{{ .component }}.storage.size is {{ $size }}. Write a whole number with the unit Mi, Gi, Ti, M, G or T, such as {{ $example }}.
    {{- end }}
  {{- end }}
  {{- range $kind, $amounts := .resources }}
    {{- range $resource, $amount := $amounts }}
      {{- if not (include "millstream.quantity" $amount) }}
{{ $workload.component }}.resources.{{ $kind }}.{{ $resource }} is {{ $amount }}. Write a Kubernetes quantity, such as 500m or 4Gi.
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range $name, $mode := dict "auth.authorization" $values.auth.authorization "external.authentication" $values.external.authentication }}
  {{- if kindIs "bool" $mode }}
{{ $name }} is false, which is how YAML reads an unquoted off. Write "off" in quotes.
  {{- end }}
{{- end }}
{{- if has $values.auth.authentication (list false "off") }}
auth.authentication must be required or optional. To turn authentication off, remove it and set auth.enabled=false.
{{- end }}

{{- $secrets := dict "auth.adminTokenSecret" (list "token" $values.auth.adminTokenSecret) "auth.clusterSecret" (list "secret" $values.auth.clusterSecret) }}
{{- range $index, $user := ($values.provisioning).users }}
  {{- $_ := set $secrets (printf "provisioning.users[%d].passwordSecret" $index) (list "password" .passwordSecret) }}
{{- end }}
{{- range $index, $destination := (($values.provisioning).alerts).destinations }}
  {{- $_ := set $secrets (printf "provisioning.alerts.destinations[%d].urlSecret" $index) (list "url" .urlSecret) }}
  {{- range $number, $header := .headers }}
    {{- $_ := set $secrets (printf "provisioning.alerts.destinations[%d].headers[%d].valueSecret" $index $number) (list "value" .valueSecret) }}
  {{- end }}
{{- end }}
{{- range $name, $secret := $secrets }}
  {{- $key := first $secret }}
  {{- with last $secret }}
    {{- $isName := regexMatch `^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$` . }}
    {{- /* A secret has at least 32 characters. Hexadecimal digits and UUIDs would be valid names. */}}
    {{- if or (not $isName) (regexMatch "^([a-z0-9]{32,}|[0-9a-f-]{32,})$" .) }}
{{ $name }} takes the name of a Secret, not the {{ $key }} itself. Run `kubectl create secret generic NAME --namespace {{ $.Release.Namespace }} --from-file={{ $key }}=FILE`, and set {{ $name }}=NAME, with a name such as millstream-{{ $key }}.
    {{- end }}
  {{- end }}
{{- end }}

{{- $tag := $values.image.tag }}
{{- if not (or (kindIs "string" $tag) (regexMatch "^[0-9]{1,15}$" (toJson $tag))) }}
image.tag was read as the number {{ $tag }}, which may have lost digits. Write the tag in quotes, or pass it with --set-string.
{{- end }}
{{- if regexMatch "@|:[^/]*$" $values.image.repository }}
image.repository must not contain a tag or a digest. Set image.repository={{ regexReplaceAll "(:[^/@]*)?(@.*)?$" $values.image.repository "" }}, and use image.tag or image.digest.
{{- end }}

{{- range append $values.tls.certManager.extraDnsNames $values.external.nodePort.host }}
  {{- if and (include "millstream.isAddress" .) (not (regexMatch `^((25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])\.){4}$` (print . "."))) }}
{{ . }} is neither a DNS name nor an IPv4 address. Correct it in external.nodePort.host or tls.certManager.extraDnsNames.
  {{- end }}
{{- end }}
{{- if include "millstream.isAddress" $values.external.loadBalancer.domain }}
external.loadBalancer.domain must be a DNS domain, because each pod gets a name in it. For an IP address, use external.type=NodePort.
{{- end }}
{{- end -}}

{{/* The mistakes in the names of settings. Takes (list VALUE_NAME PREFIX SETTINGS), where PREFIX has the keys of the enclosing maps. */}}
{{- define "millstream.settingMistakes" -}}
{{- $value := index . 0 -}}
{{- $prefix := index . 1 -}}
{{- range $key, $setting := index . 2 }}
  {{- $name := print $prefix $key }}
  {{- if and (kindIs "map" $setting) $setting }}
    {{- include "millstream.settingMistakes" (list $value (print $name ".") $setting) }}
  {{- else if kindIs "map" $setting }}
{{ $value }}.{{ $name }} is an empty map. Give the setting a value, or remove it.
  {{- else if $prefix }}
{{ $value }} has nested keys instead of the name {{ $name }}. Escape the dots, as in --set '{{ $value }}.{{ replace "." `\.` $name }}=VALUE', or write `{{ $name }}: VALUE` in a values file.
  {{- else if not (regexMatch `^[a-z0-9]+(\.[a-z0-9]+)*$` $name) }}
{{ $name }} in {{ $value }} is not the name of a setting. Write lowercase words with dots, such as log.retention.ms. Escape the dots only with --set.
  {{- end }}
{{- end }}
{{- end -}}
