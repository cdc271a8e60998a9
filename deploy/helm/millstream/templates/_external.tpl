{{/* The host at which external clients reach a pod, or the bootstrap Service if POD is empty. Takes (list ROOT POD). */}}
{{- define "millstream.externalHost" -}}
{{- $external := (first .).Values.external -}}
{{- if eq $external.type "NodePort" -}}
{{ $external.nodePort.host }}
{{- else -}}
{{ last . | default (include "millstream.fullname" (first .)) }}.{{ $external.loadBalancer.domain }}
{{- end -}}
{{- end -}}

{{/* The host:port from which external clients bootstrap. Takes (list ROOT 0) for gRPC, and (list ROOT 1) for Kafka. */}}
{{- define "millstream.externalBootstrap" -}}
{{- $external := (first .).Values.external -}}
{{- $port := eq $external.type "NodePort" | ternary $external.nodePort.first 9092 -}}
{{ include "millstream.externalHost" (list (first .) "") | default "NODE_IP" }}:{{ add $port (last .) }}
{{- end -}}

{{- define "millstream.externalAuthentication" -}}
{{- .Values.external.authentication | default (.Values.auth.enabled | ternary "required" "off") -}}
{{- end -}}

{{- define "millstream.externalClientAuth" -}}
{{- include "millstream.clientAuth" (list .Values.external.tls.clientAuth (include "millstream.externalAuthentication" .)) -}}
{{- end -}}

{{/*
What the external listener adds to each setting, as a JSON object. With NodePort, the start script adds the advertised
addresses instead, because their ports need arithmetic. Takes (list ROOT WORKLOAD).
*/}}
{{- define "millstream.externalSettings" -}}
{{- $root := first . -}}
{{- $external := $root.Values.external -}}
{{- $settings := dict
  "listeners" "EXTERNAL://[::]:19092"
  "listener.name.external.tls.enable" $external.tls.enabled
  "listener.name.external.authentication.mode" (include "millstream.externalAuthentication" $root)
-}}
{{- $host := include "millstream.externalHost" (list $root "$(POD_NAME)") -}}
{{- $balanced := eq $external.type "LoadBalancer" -}}
{{- if $balanced -}}
  {{- $_ := set $settings "advertised.listeners" (printf "EXTERNAL://%s:9092" $host) -}}
{{- end -}}
{{- if $root.Values.kafka.enabled -}}
  {{- $_ := set $settings "kafka.listener" "EXTERNAL://[::]:19093" -}}
  {{- $_ = set $settings "kafka.advertised.listener" (printf "$(POD_NAME).%s.$(POD_NAMESPACE).svc:9093%s" (last .).name ($balanced | ternary (printf ",EXTERNAL://%s:9093" $host) "")) -}}
{{- end -}}
{{- if $external.tls.enabled -}}
  {{- $clientAuth := include "millstream.externalClientAuth" $root -}}
  {{- $_ := set $settings "listener.name.external.tls.client.auth" $clientAuth -}}
  {{- if $external.tls.existingSecret -}}
    {{- $_ = set $settings "listener.name.external.tls.certificate.file" "/etc/millstream/external/tls.crt" -}}
    {{- $_ = set $settings "listener.name.external.tls.key.file" "/etc/millstream/external/tls.key" -}}
    {{- if include "millstream.externalHasOwnCa" $root -}}
      {{- $_ = set $settings "listener.name.external.tls.ca.file" "/etc/millstream/external/ca.crt" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $settings -}}
{{- end -}}

{{/* Not empty if the external listener verifies the certificates of clients with the ca.crt of its own Secret. */}}
{{- define "millstream.externalHasOwnCa" -}}
{{- if and (not .Values.tls.enabled) (eq (include "millstream.externalClientAuth" .) "required") }}true{{ end -}}
{{- end -}}

{{/*
An external Service. Takes a dict with root, name, selector, pod (empty for the bootstrap Service) and nodePort.
*/}}
{{- define "millstream.externalService" -}}
{{- $external := .root.Values.external -}}
{{- $balanced := eq $external.type "LoadBalancer" -}}
{{- $annotations := deepCopy $external.annotations -}}
{{- if $balanced -}}
  {{- $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" (include "millstream.externalHost" (list .root .pod)) -}}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "millstream.metadata" (list .root .name) | nindent 2 }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $external.type }}
  {{- /* Local preserves the client's address, but works only if the client connects to a host that runs the pod. */}}
  externalTrafficPolicy: {{ if or $balanced (and .pod (not $external.nodePort.host)) }}Local{{ else }}Cluster{{ end }}
  {{- if $balanced }}
  {{- with $external.loadBalancer.className }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.loadBalancer.sourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  {{- if .pod }}
  {{- /* A node leads partitions before it is ready, and while it shuts down. */}}
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- .selector | nindent 4 }}
    {{- with .pod }}
    statefulset.kubernetes.io/pod-name: {{ . }}
    {{- end }}
  ports:
    {{- range $index, $protocol := .root.Values.kafka.enabled | ternary (list "grpc" "kafka") (list "grpc") }}
    - name: {{ $protocol }}
      port: {{ add 9092 $index }}
      targetPort: {{ add 19092 $index }}
      {{- if not $balanced }}
      nodePort: {{ add $external.nodePort.first $.nodePort $index }}
      {{- end }}
    {{- end }}
{{- end -}}
