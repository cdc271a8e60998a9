{{/* The syslog ports of a broker, as a JSON list. The values of an earlier release may lack syslog. */}}
{{- define "millstream.syslogPorts" -}}
{{- $ports := list -}}
{{- with .Values.syslog -}}
  {{- if and .enabled .plaintext -}}
    {{- range list "UDP" "TCP" -}}
      {{- $ports = append $ports (dict "name" (printf "syslog-%s" (lower .)) "protocol" . "port" 514 "containerPort" 5514 "setting" "syslog.listener") -}}
    {{- end -}}
  {{- end -}}
  {{- if and .enabled .tls -}}
    {{- $ports = append $ports (dict "name" "syslog-tls" "protocol" "TCP" "port" 6514 "containerPort" 6514 "setting" "syslog.tls.listener") -}}
  {{- end -}}
{{- end -}}
{{- toJson $ports -}}
{{- end -}}

{{/* The syslog ports, as the items of a NetworkPolicy rule. They have numbers, because a patch can lose one of two container ports with the same number. */}}
{{- define "millstream.syslogPolicyPorts" -}}
{{- range include "millstream.syslogPorts" . | fromJsonArray }}
        - port: {{ .containerPort }}
          protocol: {{ .protocol }}
{{- end }}
{{- end -}}

{{- define "millstream.syslogProblems" -}}
{{- $values := .Values -}}
{{- with $values.syslog }}
  {{- if .enabled }}
    {{- if not (or .plaintext .tls) }}
syslog opens no port. Set syslog.plaintext=true or syslog.tls=true.
    {{- end }}
    {{- if and .tls (not $values.tls.enabled) }}
syslog.tls needs the certificates of tls.enabled=true.
    {{- end }}
    {{- if and (not .user) (or $values.tls.enabled $values.auth.enabled (and $values.external.enabled $values.external.tls.enabled)) }}
Syslog has no login. Set syslog.user to the user that all senders write as, and allow that user to write to the syslog topic.
    {{- end }}
    {{- if ne (eq (toString .type) "LoadBalancer") (not (empty .sourceRanges)) }}
Set syslog.type=LoadBalancer and syslog.sourceRanges together, because everyone who can reach a syslog port can write.
    {{- end }}
  {{- else if or .tls .user .sourceRanges .annotations (eq (toString .type) "LoadBalancer") }}
The values under syslog have no effect without syslog.enabled=true.
  {{- end }}
{{- end }}
{{- end -}}
