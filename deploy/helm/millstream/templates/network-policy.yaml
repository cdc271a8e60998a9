{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "millstream.metadata" (list . (include "millstream.fullname" .)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "millstream.selector" . | nindent 6 }}
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: grpc
        {{- if .Values.kafka.enabled }}
        - port: kafka
        {{- end }}
        {{- include "millstream.syslogPolicyPorts" . }}
      from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels:
              millstream-client: "true"
        {{- with .Values.networkPolicy.extraClients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    - ports:
        - port: admin
      from:
        {{- /* During an update, a node checks the readiness of the others. No policy blocks the kubelet's probes. */}}
        - podSelector:
            matchLabels:
              {{- include "millstream.selector" . | nindent 14 }}
        - namespaceSelector:
            matchLabels:
              millstream-scraper: "true"
        {{- with .Values.networkPolicy.scrapers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- if (.Values.syslog).sourceRanges }}
    - ports:
        {{- include "millstream.syslogPolicyPorts" . }}
      from:
        {{- range .Values.syslog.sourceRanges }}
        - ipBlock:
            cidr: {{ quote . }}
        {{- end }}
    {{- end }}
    {{- if .Values.external.enabled }}
    - ports:
        - port: external-grpc
        {{- if .Values.kafka.enabled }}
        - port: external-kafka
        {{- end }}
    {{- end }}
{{- end }}
