{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $name := include "millstream.fullname" . }}
{{- $manager := .Values.tls.certManager }}
{{- $external := .Values.external }}
{{- $servesOutside := and $external.enabled $external.tls.enabled (not $external.tls.existingSecret) }}
{{- $issuance := dict
  "duration" $manager.duration
  "renewBefore" $manager.renewBefore
  "privateKey" (dict "algorithm" "ECDSA" "size" 256 "rotationPolicy" "Always")
  "issuerRef" ($manager.issuerRef | default (dict "name" (printf "%s-ca" $name)))
}}
{{- if not $manager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "millstream.metadata" (list . (printf "%s-self-signed" $name)) | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "millstream.metadata" (list . (printf "%s-ca" $name)) | nindent 2 }}
spec:
  secretName: {{ $name }}-ca
  isCA: true
  commonName: {{ $name }} CA
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
    {{- /* With a new key, the nodes would reject each other until all their certificates were renewed. */}}
    rotationPolicy: Never
  issuerRef:
    name: {{ $name }}-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "millstream.metadata" (list . (printf "%s-ca" $name)) | nindent 2 }}
spec:
  ca:
    secretName: {{ $name }}-ca
{{- end }}
{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
{{- range $index := until (int .replicas) }}
{{- $pod := printf "%s-%d" $workload.name $index }}
{{- $host := printf "%s.%s.%s.svc" $pod $workload.name $.Release.Namespace }}
{{- $names := list (printf "node-%s%d.%s.millstream.internal" $workload.idPrefix $index (include "millstream.clusterId" $)) $host (printf "%s.%s" $host $.Values.clusterDomain) }}
{{- if and $servesOutside $workload.hasClients }}
  {{- $names = append $names (include "millstream.externalHost" (list $ $pod)) }}
{{- end }}
{{- if has "broker" $workload.roles }}
  {{- $names = concat $names (include "millstream.bootstrapNames" $ | fromJsonArray) $manager.extraDnsNames }}
  {{- if ($.Values.syslog).tls }}
    {{- $syslog := printf "%s-syslog.%s.svc" (include "millstream.fullname" $) $.Release.Namespace }}
    {{- $names = concat $names (list $syslog (printf "%s.%s" $syslog $.Values.clusterDomain)) }}
  {{- end }}
  {{- if $servesOutside }}
    {{- $names = append $names (include "millstream.externalHost" (list $ "")) }}
  {{- end }}
  {{- if $.Values.console.enabled }}
    {{- /* For kubectl port-forward. */}}
    {{- $names = append $names "localhost" }}
  {{- end }}
{{- end }}
{{- $addresses := list }}
{{- range uniq $names }}
  {{- if include "millstream.isAddress" . }}
    {{- $addresses = append $addresses . }}
    {{- $names = without $names . }}
  {{- end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "millstream.metadata" (list $ $pod) | nindent 2 }}
spec:
  secretName: {{ $pod }}-tls
  commonName: {{ $pod }}
  dnsNames:
    {{- uniq $names | toYaml | nindent 4 }}
  {{- with $addresses }}
  ipAddresses:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  usages: ["digital signature", "server auth", "client auth"]
  {{- toYaml $issuance | nindent 2 }}
{{- end }}
{{- end }}
{{- if include "millstream.declaration" . }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "millstream.metadata" (list . (printf "%s-provisioning" $name)) | nindent 2 }}
spec:
  secretName: {{ $name }}-provisioning-tls
  commonName: {{ $name }}-provisioning
  dnsNames: [{{ $name }}-provisioning]
  usages: ["digital signature", "client auth"]
  {{- toYaml $issuance | nindent 2 }}
{{- end }}
{{- end }}
