{{- $name := include "millstream.fullname" . }}
{{- with .Values.monitoring.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "millstream.metadata" (list $ $name .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "millstream.selector" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      interval: {{ .interval }}
      relabelings:
        {{- /* The label cluster usually names the Kubernetes cluster. A namespace may have several releases. */}}
        - sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: millstream_cluster
          {{- if ne $name "millstream" }}
          replacement: ${1}/{{ $name }}
          {{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.rules }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "millstream.metadata" (list $ $name .labels) | nindent 2 }}
spec:
  {{- $.Files.Get "files/alerts.yml" | required "files/alerts.yml is missing from the chart" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- with $dashboards := .Values.monitoring.dashboards }}
{{- if .enabled }}
{{- range $path, $_ := $.Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $subject := base $path | trimPrefix "millstream-" | trimSuffix ".json" }}
  {{- include "millstream.metadata" (list $ (printf "%s-dashboard-%s" $name $subject) $dashboards.labels) | nindent 2 }}
  {{- with $dashboards.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{ base $path }}: {{ $.Files.Get $path | mustFromJson | toRawJson | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.dataSource }}
{{- if .enabled }}
{{- $tls := $.Values.tls }}
{{- $host := printf "%s.%s" $name $.Release.Namespace }}
{{- /* Millstream does not serve Loki's ruler. Grafana-managed rules work. */}}
{{- $options := dict "manageAlerts" false }}
{{- $secrets := dict }}
{{- if $tls.enabled }}
  {{- $_ := set $options "tlsAuthWithCACert" true }}
  {{- $_ = set $secrets "tlsCACert" "$MILLSTREAM_CA_CERT" }}
  {{- if eq (include "millstream.clientAuth" (list $tls.clientAuth (include "millstream.authentication" $))) "required" }}
    {{- $_ = set $options "tlsAuth" true }}
    {{- $_ = merge $secrets (dict "tlsClientCert" "$MILLSTREAM_CLIENT_CERT" "tlsClientKey" "$MILLSTREAM_CLIENT_KEY") }}
  {{- end }}
{{- end }}
{{- if and $.Values.auth.enabled (or $tls.enabled $.Values.auth.allowPlaintextCredentials) }}
  {{- $_ := set $options "httpHeaderName1" "Authorization" }}
  {{- $_ = set $secrets "httpHeaderValue1" "Bearer $MILLSTREAM_TOKEN" }}
{{- end }}
{{- $url := printf "%s://%s.svc:9092" ($tls.enabled | ternary "https" "http") $host }}
{{- $source := dict "name" $host "type" "loki" "access" "proxy" "url" $url "jsonData" $options "secureJsonData" $secrets }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millstream.metadata" (list $ (printf "%s-data-source" $name) (.labels | default (dict "grafana_datasource" "1"))) | nindent 2 }}
data:
  {{- /* The sidecar writes the files of all namespaces into one folder. */}}
  {{ $host }}.yaml: |
    {{- dict "apiVersion" 1 "datasources" (list (mergeOverwrite $source (.overrides | default dict))) | toYaml | nindent 4 }}
{{- end }}
{{- end }}
