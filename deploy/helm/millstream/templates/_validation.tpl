{{/*
The combinations of values that cannot work, one line for each. values.schema.json checks each value by itself. These rules are
here because a schema cannot explain an error.
*/}}
{{- define "millstream.valueProblems" -}}
{{- $values := .Values -}}
{{- $workloads := include "millstream.workloads" . | fromJsonArray -}}

{{- if eq (toString $values.enabled) "false" }}
enabled=false has no effect unless a parent chart lists this chart with `condition: {{ .Chart.Name }}.enabled`.
{{- end }}
{{- range eq $values.shape "separate" | ternary (list "node") (list "metadata" "broker" "coordinator") }}
  {{- if get $values . }}
The values under {{ . }} have no effect in the shape {{ $values.shape }}. Use {{ eq . "node" | ternary "metadata, broker and coordinator" "node" }}, or change the shape.
  {{- end }}
{{- end }}
{{- $first := first $workloads }}
{{- if and (eq $values.shape "single") (ne (int $first.replicas) 1) }}
The shape single has one pod, but node.replicas is {{ $first.replicas }}.
{{- else if and (eq $values.shape "combined") (lt (int $first.replicas) 3) }}
The shape combined needs at least three pods, but node.replicas is {{ $first.replicas }}.
{{- end }}

{{- $owners := dict
  "^(node\\.id|process\\.roles|controller\\.quorum\\.voters|data\\.dir|admin\\.listener|plaintext\\.allow|statefulset\\.revision)$" "shape"
  "^cluster\\.id$" "clusterId"
  "^((advertised\\.)?listeners|listener\\.name\\..*)$" "external"
  "^kafka\\.(advertised\\.)?listener$" "kafka and external"
  "^syslog\\.((tls\\.)?listener|user)$" "syslog"
  "^archive\\.(url|endpoint|region)$" "archive"
  "^restore\\.(from|backup)$" "restore"
  "^console\\." "console"
  "^tls\\.(.*\\.file|client\\.auth|enable)$" "tls"
  "^(authentication\\.mode|authorization\\.mode|super\\.users|admin\\.token\\.file|cluster\\.secret\\.file|plaintext\\.credentials\\.allow)$" "auth"
  "^sso\\.client\\." "auth.sso"
}}
{{- range $workload := $workloads }}
  {{- $settings := mergeOverwrite (deepCopy $values.settings) (.settings | default dict) }}
  {{- range $name, $_ := $settings }}
    {{- range $pattern, $owner := $owners }}
      {{- if regexMatch $pattern $name }}
The chart derives the setting {{ $name }} from {{ $owner }}. Remove it from settings.
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range concat $values.extraEnv (.extraEnv | default list) }}
    {{- if regexMatch "^MILLSTREAM_(LISTENER__NAME__.*__)?(AUTHENTICATION__MODE|AUTHORIZATION__MODE|TLS__CLIENT__AUTH)$" (toString .name) }}
The chart derives {{ .name }} from auth, tls and external. Remove it from extraEnv.
    {{- else if eq (toString .name) "MILLSTREAM_ARCHIVE__URL" }}
The chart derives {{ .name }} from archive.url. Remove it from extraEnv.
    {{- end }}
  {{- end }}
  {{- range $resource, $limit := .resources.limits }}
    {{- $request := dig "requests" $resource 0 $workload.resources }}
    {{- if gt (include "millstream.quantity" $request | float64) (include "millstream.quantity" $limit | float64) }}
The {{ $resource }} request of {{ $request }} is above the limit of {{ $limit }}. Set both {{ $workload.component }}.resources.requests.{{ $resource }} and {{ $workload.component }}.resources.limits.{{ $resource }}.
    {{- end }}
  {{- end }}
  {{- if and $values.spread.zoneAsRack (hasKey $settings "broker.rack") }}
Set either spread.zoneAsRack or the setting broker.rack.
  {{- end }}
  {{- $shutdown := get $settings "shutdown.timeout.ms" | default 30000 }}
  {{- $needed := add 15 (divf (include "millstream.milliseconds" $shutdown) 1000 | ceil) }}
  {{- if lt (int64 .terminationGracePeriodSeconds) $needed }}
{{ .component }}.terminationGracePeriodSeconds must be at least {{ $needed }}, which is shutdown.timeout.ms plus 15 seconds.
  {{- end }}
  {{- $brokers := (include "millstream.workloadWith" (list $ "broker") | fromJson).replicas }}
  {{- range list "default.replication.factor" "offsets.topic.replication.factor" }}
    {{- if gt (get $settings . | int) (int $brokers) }}
The setting {{ . }} is higher than the number of brokers, which is {{ $brokers }}.
    {{- end }}
  {{- end }}
{{- end }}

{{- with $values.tls }}
  {{- if and (not .enabled) (or .existingSecret .clientAuth .certManager.issuerRef .certManager.extraDnsNames) }}
The values under tls have no effect without tls.enabled=true.
  {{- else if and .existingSecret (or .certManager.issuerRef .certManager.extraDnsNames) }}
Set either tls.existingSecret or tls.certManager.
  {{- end }}
  {{- if le (.certManager.duration | trimSuffix "h" | int) (.certManager.renewBefore | trimSuffix "h" | int) }}
tls.certManager.renewBefore must be shorter than tls.certManager.duration.
  {{- end }}
{{- end }}

{{- with $values.auth }}
  {{- if not .enabled }}
    {{- if or .adminTokenSecret .superUsers }}
auth.adminTokenSecret and auth.superUsers have no effect without auth.enabled=true.
    {{- end }}
  {{- else }}
    {{- if not (or .adminTokenSecret .superUsers) }}
auth needs an administrator. Set auth.adminTokenSecret or auth.superUsers.
    {{- end }}
    {{- if not (or $values.tls.enabled .clusterSecret (eq $values.shape "single")) }}
With auth, nodes must identify each other. Set tls.enabled=true or auth.clusterSecret.
    {{- end }}
    {{- if not (or $values.tls.enabled .allowPlaintextCredentials (eq .authentication "optional")) }}
Without TLS, clients inside Kubernetes cannot log in. Set tls.enabled=true or auth.allowPlaintextCredentials=true.
    {{- end }}
  {{- end }}
{{- end }}

{{- if include "millstream.declaration" . }}
  {{- include "millstream.provisioningProblems" . }}
{{- end }}
{{- include "millstream.syslogProblems" . }}
{{- include "millstream.archiveProblems" . }}
{{- with $values.auth.sso }}
  {{- if and (or .issuer .clientId .clientSecret .caSecret) (not (and .issuer .clientId $values.auth.enabled $values.console.enabled)) }}
auth.sso needs auth.sso.issuer, auth.sso.clientId, auth.enabled=true and console.enabled=true.
  {{- end }}
{{- end }}
{{- if and $values.console.origins (not $values.console.enabled) }}
console.origins has no effect without console.enabled=true.
{{- end }}
{{- if and $values.spread.zoneAsRack (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
spread.zoneAsRack needs Kubernetes 1.35 or later, which labels each pod with its zone.
{{- end }}
{{- if not (or $values.serviceAccount.create $values.serviceAccount.name) }}
Set serviceAccount.name, because serviceAccount.create is false.
{{- end }}
{{- with $values.maintenance.replaceLostDisk }}
  {{- if or (eq $values.shape "single") (not (contains (printf "@%s." .) (include "millstream.voters" $))) }}
maintenance.replaceLostDisk must name the pod of one of several metadata nodes, but it is {{ . }}.
  {{- end }}
{{- end }}
{{- if $values.external.enabled }}
  {{- include "millstream.externalProblems" . }}
{{- else }}
  {{- with $values.external }}
    {{- range $name, $isSet := dict
      "type" (ne .type "LoadBalancer")
      "loadBalancer.domain" .loadBalancer.domain
      "loadBalancer.className" .loadBalancer.className
      "loadBalancer.sourceRanges" .loadBalancer.sourceRanges
      "nodePort.host" .nodePort.host
      "annotations" .annotations
      "tls.clientAuth" .tls.clientAuth
      "tls.existingSecret" .tls.existingSecret
      "authentication" .authentication
      "allowInsecure" .allowInsecure
    }}
      {{- if $isSet }}
external.{{ $name }} has no effect without external.enabled=true.
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "millstream.externalProblems" -}}
{{- $values := .Values -}}
{{- $authentication := include "millstream.externalAuthentication" . -}}
{{- with $values.external }}
  {{- if eq .type "LoadBalancer" }}
    {{- if not .loadBalancer.domain }}
Set external.loadBalancer.domain, because each pod must know its external name before its load balancer exists.
    {{- end }}
    {{- if .nodePort.host }}
external.nodePort.host has no effect with external.type=LoadBalancer.
    {{- end }}
  {{- else }}
    {{- if or .loadBalancer.domain .loadBalancer.className .loadBalancer.sourceRanges }}
The values under external.loadBalancer have no effect with external.type=NodePort.
    {{- end }}
    {{- if and .tls.enabled (not .nodePort.host) }}
Set external.nodePort.host, because clients need a name or an IP address that they can verify in the certificate.
    {{- end }}
    {{- if and (eq $values.shape "separate") (gt (dig "replicas" 0 ($values.broker | default dict) | int) 49) }}
With external.type=NodePort, there are ports for at most 49 brokers.
    {{- end }}
    {{- $workload := include "millstream.workloadWith" (list $ "coordinator") | fromJson }}
    {{- $span := add $workload.nodePort (mul 2 (sub $workload.replicas 1)) ($values.kafka.enabled | ternary 1 0) }}
    {{- $allowed := splitList "-" .nodePort.allowedRange }}
    {{- if or (lt (int .nodePort.first) (first $allowed | int)) (gt (add .nodePort.first $span) (last $allowed | int64)) }}
The node ports {{ .nodePort.first }} to {{ add .nodePort.first $span }} are not all in the range {{ .nodePort.allowedRange }}. Set external.nodePort.first between {{ first $allowed }} and {{ sub (last $allowed) $span }}, or set external.nodePort.allowedRange if your Kubernetes cluster has another range.
    {{- end }}
  {{- end }}
  {{- if and .tls.enabled (not (or $values.tls.enabled .tls.existingSecret)) }}
The external listener needs a certificate. Set tls.enabled=true or external.tls.existingSecret.
  {{- else if and (not .tls.enabled) (or .tls.existingSecret .tls.clientAuth) }}
The values under external.tls have no effect without external.tls.enabled=true.
  {{- end }}
  {{- if and (ne $authentication "off") (not $values.auth.enabled) }}
external.authentication={{ $authentication }} needs auth.enabled=true.
  {{- else if and (eq $authentication "off") $values.auth.enabled (ne $values.auth.authorization "off") }}
external.authentication=off needs auth.authorization=off, because ACLs apply to all listeners.
  {{- else if and (eq $authentication "required") (not (or .tls.enabled $values.auth.allowPlaintextCredentials)) }}
Without TLS, external clients cannot log in. Set external.tls.enabled=true or auth.allowPlaintextCredentials=true.
  {{- end }}
  {{- $identifies := or (eq $authentication "required") (eq (include "millstream.externalClientAuth" $) "required") }}
  {{- if not (or .allowInsecure (and .tls.enabled $identifies)) }}
The external listener must use TLS, and require credentials or client certificates. On a trusted network, set external.allowInsecure=true.
  {{- end }}
{{- end }}
{{- end -}}
