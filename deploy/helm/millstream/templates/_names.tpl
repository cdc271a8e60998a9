{{/* The prefix of all object names. It has at most 38 characters, because the longest suffix of a Service has 25. */}}
{{- define "millstream.fullname" -}}
{{- $name := .Release.Name | replace "." "-" -}}
{{- if not (regexMatch "^[a-z]" $name) -}}
  {{- $name = printf "millstream-%s" $name -}}
{{- else if not (contains "millstream" $name) -}}
  {{- $name = printf "%s-millstream" $name -}}
{{- end -}}
{{- if gt (len $name) 38 -}}
  {{- $name = printf "%s-%s" ($name | trunc 31 | trimAll "-") (sha256sum .Release.Name | trunc 6) -}}
{{- end -}}
{{- .Values.fullnameOverride | default $name -}}
{{- end -}}

{{- define "millstream.clusterId" -}}
{{- .Values.clusterId | default (include "millstream.fullname" .) -}}
{{- end -}}

{{- define "millstream.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (include "millstream.fullname" .) -}}
{{- end -}}

{{- define "millstream.image" -}}
{{- with .Values.image -}}
{{- if .digest -}}
{{ .repository }}@{{ .digest }}
{{- else -}}
{{- /* Values files and --reuse-values turn a number into a float, which Helm would print as 1.234567e+06. */ -}}
{{ .repository }}:{{ kindIs "string" .tag | ternary .tag (int64 .tag | toString) | default $.Chart.AppVersion }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if a host has the form of an IPv4 address instead of a DNS name. */}}
{{- define "millstream.isAddress" -}}
{{- regexFind `^[0-9]+(\.[0-9]+)+$` . -}}
{{- end -}}

{{- define "millstream.selector" -}}
app.kubernetes.io/name: millstream
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The selector of one StatefulSet's pods. Takes (list ROOT WORKLOAD). */}}
{{- define "millstream.workloadSelector" -}}
{{ include "millstream.selector" (first .) }}
app.kubernetes.io/component: {{ (last .).component }}
{{- end -}}

{{/* The name, namespace and labels of an object. Takes (list ROOT NAME), optionally followed by more labels. */}}
{{- define "millstream.metadata" -}}
{{- $root := first . -}}
name: {{ index . 1 | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "millstream.selector" $root | nindent 2 }}
  app.kubernetes.io/part-of: millstream
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
  {{- range slice . 2 }}
  {{- with . }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- end }}
{{- end -}}
