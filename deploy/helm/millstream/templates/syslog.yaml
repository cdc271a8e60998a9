{{- with include "millstream.syslogPorts" . | fromJsonArray }}
{{- $brokers := list $ (include "millstream.workloadWith" (list $ "broker") | fromJson) -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "millstream.metadata" (list $ (printf "%s-syslog" (include "millstream.fullname" $))) | nindent 2 }}
  {{- with $.Values.syslog.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $.Values.syslog.sourceRanges }}
  type: LoadBalancer
  {{- /* This keeps the sender's address, which is the host of a message that names none. */}}
  externalTrafficPolicy: Local
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "millstream.workloadSelector" $brokers | nindent 4 }}
  ports:
    {{- range . }}
    - name: {{ .name }}
      protocol: {{ .protocol }}
      port: {{ .port }}
      targetPort: {{ .containerPort }}
    {{- end }}
{{- end }}
