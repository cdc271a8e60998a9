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
