{{/* Settings by their dotted names, as a JSON object of environment variables. */}}
{{- define "millstream.variables" -}}
{{- $variables := dict -}}
{{- range $name, $value := . -}}
  {{- if kindIs "slice" $value -}}
    {{- $value = join "," $value -}}
  {{- else if kindIs "float64" $value -}}
    {{- /* Helm reads every number as a float, and would print 6.048e+08. */ -}}
    {{- $value = int64 $value -}}
  {{- end -}}
  {{- $_ := set $variables (printf "MILLSTREAM_%s" ($name | upper | replace "." "__")) (toString $value) -}}
{{- end -}}
{{- toJson $variables -}}
{{- end -}}

{{/* The variables that all nodes share. */}}
{{- define "millstream.sharedVariables" -}}
{{- $brokers := include "millstream.workloadWith" (list . "broker") | fromJson -}}
{{- /* The factors are explicit, so that a topic waits for its brokers instead of getting fewer replicas. */ -}}
{{- $factor := min 3 (int $brokers.replicas) -}}
{{- /* plaintext.allow is needed even with TLS, because the admin port never uses TLS. On 0.0.0.0, that port accepts IPv6 too. */ -}}
{{- $settings := dict
  "data.dir" "/var/lib/millstream"
  "admin.listener" "0.0.0.0:9644"
  "plaintext.allow" true
  "log.format" "json"
  "num.partitions" 3
  "default.replication.factor" $factor
  "offsets.topic.replication.factor" $factor
-}}
{{- range $name, $value := pick (.Values.archive | default dict) "url" "endpoint" "region" -}}
  {{- if $value }}{{ $_ := set $settings (print "archive." $name) $value }}{{ end -}}
{{- end -}}
{{- with (.Values.restore).from -}}
  {{- $_ := merge $settings (dict "restore.from" . "restore.backup" ($.Values.restore.backup | default "") "restore.brokers" $brokers.replicas) -}}
{{- end -}}
{{- include "millstream.variables" (mergeOverwrite $settings .Values.settings) -}}
{{- end -}}

{{/* The value of tls.client.auth. Takes (list GIVEN_VALUE AUTHENTICATION_MODE). */}}
{{- define "millstream.clientAuth" -}}
{{- first . | default (eq (last .) "required" | ternary "optional" "required") -}}
{{- end -}}

{{- define "millstream.authentication" -}}
{{- .Values.auth.enabled | ternary .Values.auth.authentication "off" -}}
{{- end -}}

{{/* The modes in effect for authentication and authorization, as a JSON object by the names of their values. */}}
{{- define "millstream.authModes" -}}
{{- $values := .Values -}}
{{- $authentication := include "millstream.authentication" . -}}
{{- $modes := dict
  "auth.authentication" $authentication
  "auth.authorization" ($values.auth.enabled | ternary $values.auth.authorization "off")
  "tls.clientAuth" ($values.tls.enabled | ternary (include "millstream.clientAuth" (list $values.tls.clientAuth $authentication)) "off")
-}}
{{- if $values.external.enabled -}}
  {{- $_ := set $modes "external.authentication" (include "millstream.externalAuthentication" .) -}}
  {{- $_ = set $modes "external.tls.clientAuth" ($values.external.tls.enabled | ternary (include "millstream.externalClientAuth" .) "off") -}}
{{- end -}}
{{- toJson $modes -}}
{{- end -}}

{{/*
The settings that the chart derives for one StatefulSet, as a JSON object. Kubernetes expands each $(NAME) in them.
Takes (list ROOT WORKLOAD).
*/}}
{{- define "millstream.workloadSettings" -}}
{{- $root := first . -}}
{{- $workload := last . -}}
{{- $values := $root.Values -}}
{{- $settings := dict
  "node.id" (printf "%s$(POD_INDEX)" $workload.idPrefix)
  "process.roles" $workload.roles
  "listeners" (list "[::]:9092")
  "advertised.listeners" (list (printf "$(POD_NAME).%s.$(POD_NAMESPACE).svc:9092" $workload.name))
-}}
{{- if and $values.kafka.enabled $workload.hasClients -}}
  {{- $_ := set $settings "kafka.listener" (list "[::]:9093") -}}
{{- end -}}
{{- if and $values.console.enabled (has "broker" $workload.roles) -}}
  {{- $origins := $values.console.origins -}}
  {{- range include "millstream.bootstrapNames" $root | fromJsonArray -}}
    {{- $origins = append $origins (printf "%s://%s:9092" ($values.tls.enabled | ternary "https" "http") .) -}}
  {{- end -}}
  {{- if and $values.external.enabled (include "millstream.externalHost" (list $root "")) -}}
    {{- $origins = append $origins (printf "%s://%s" ($values.external.tls.enabled | ternary "https" "http") (include "millstream.externalBootstrap" (list $root 0))) -}}
  {{- end -}}
  {{- $url := $values.console.url | default (first $values.console.origins) | default (last $origins) -}}
  {{- $_ := merge $settings (dict "console.enable" true "console.origins" $origins "console.url" $url) -}}
{{- end -}}
{{- if has "broker" $workload.roles -}}
  {{- range include "millstream.syslogPorts" $root | fromJsonArray -}}
    {{- $_ := set $settings .setting (printf "[::]:%v" .containerPort) -}}
    {{- with $values.syslog.user }}{{ $_ = set $settings "syslog.user" (replace "$" "$$" .) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- if ($values.provisioning).policies -}}
  {{- /* Only a new cluster waits for the Job, so an upgrade that adds the first policy restarts no pod. */ -}}
  {{- if or $root.Release.IsInstall (hasKey (include "millstream.installed" . | fromJson).variables "MILLSTREAM_POLICIES__AWAIT__ENABLE") -}}
    {{- $_ := set $settings "policies.await.enable" true -}}
  {{- end -}}
{{- end -}}
{{- if $values.tls.enabled -}}
  {{- $_ := merge $settings (dict
    "tls.certificate.file" "/etc/millstream/tls/$(POD_NAME).crt"
    "tls.key.file" "/etc/millstream/tls/$(POD_NAME).key"
    "tls.ca.file" (empty $values.tls.existingSecret | ternary "/etc/millstream/tls/$(POD_NAME).ca.crt" "/etc/millstream/tls/ca.crt")
    "tls.client.auth" (include "millstream.clientAuth" (list $values.tls.clientAuth (include "millstream.authentication" $root)))
  ) -}}
{{- end -}}
{{- with $values.auth -}}
  {{- if .enabled -}}
    {{- $_ := merge $settings (dict "authentication.mode" .authentication "authorization.mode" .authorization) -}}
    {{- if .adminTokenSecret }}{{ $_ = set $settings "admin.token.file" "/etc/millstream/admin/token" }}{{ end -}}
    {{- if .superUsers }}{{ $_ = set $settings "super.users" (join ";" .superUsers | replace "$" "$$") }}{{ end -}}
    {{- if (.sso).clientId -}}
      {{- $_ = merge $settings (dict "jwt.issuer" (replace "$" "$$" .sso.issuer) "sso.client.id" (replace "$" "$$" .sso.clientId)) -}}
      {{- if .sso.caSecret }}{{ $_ = set $settings "jwt.jwks.ca.file" "/etc/millstream/sso-ca/ca.crt" }}{{ end -}}
      {{- if and .sso.clientSecret (has "broker" $workload.roles) }}{{ $_ = set $settings "sso.client.secret.file" "/etc/millstream/sso/secret" }}{{ end -}}
    {{- end -}}
  {{- end -}}
  {{- /* A running cluster needs these on all nodes before authentication is turned on. */ -}}
  {{- if .clusterSecret }}{{ $_ := set $settings "cluster.secret.file" "/etc/millstream/cluster/secret" }}{{ end -}}
  {{- if .allowPlaintextCredentials }}{{ $_ := set $settings "plaintext.credentials.allow" true }}{{ end -}}
{{- end -}}
{{- if and $values.external.enabled $workload.hasClients -}}
  {{- range $name, $value := include "millstream.externalSettings" . | fromJson -}}
    {{- $_ := set $settings $name (append (get $settings $name | default list) $value) -}}
  {{- end -}}
{{- end -}}
{{- toJson $settings -}}
{{- end -}}

{{/* The names of the bootstrap Service inside Kubernetes, as a JSON list. */}}
{{- define "millstream.bootstrapNames" -}}
{{- $name := include "millstream.fullname" . -}}
{{- $local := printf "%s.%s" $name .Release.Namespace -}}
{{- toJson (list $name $local (printf "%s.svc" $local) (printf "%s.svc.%s" $local .Values.clusterDomain)) -}}
{{- end -}}

{{/* The milliseconds of a time setting, whose value is a number or a duration such as 1h30m. Takes the value. */}}
{{- define "millstream.milliseconds" -}}
{{- $factors := dict "ms" 1 "s" 1e3 "m" 6e4 "h" 36e5 "d" 864e5 "w" 6048e5 -}}
{{- $total := float64 . -}}
{{- range regexFindAll `[0-9.]+(ms|[smhdw])` (toString . | lower) -1 -}}
  {{- $number := regexFind `[0-9.]+` . -}}
  {{- $total = addf $total (mulf $number (get $factors (trimPrefix $number .))) -}}
{{- end -}}
{{- $total -}}
{{- end -}}
