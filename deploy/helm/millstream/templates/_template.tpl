{{/* The pod template of a StatefulSet. Takes (list ROOT WORKLOAD). */}}
{{- define "millstream.podTemplate" -}}
{{- $both := . -}}
{{- $root := first . -}}
{{- $script := include "millstream.startScript" . -}}
{{- with last . -}}
{{- $hasPeers := gt (int .voters) 1 -}}
metadata:
  labels:
    {{- merge (include "millstream.workloadSelector" $both | fromYaml) $root.Values.podLabels | toYaml | nindent 4 }}
  annotations:
    {{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9644" "checksum/settings" (include "millstream.sharedVariables" $root | sha256sum) }}
    {{- mergeOverwrite $annotations $root.Values.podAnnotations | toYaml | nindent 4 }}
spec:
  serviceAccountName: {{ include "millstream.serviceAccount" $root | quote }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ int .terminationGracePeriodSeconds }}
  {{- with $root.Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $root.Values.podSecurityContext }}
  securityContext:
    {{- /* By default, the kubelet visits every file at each start. This is not in values.yaml, which --reuse-values ignores. */}}
    {{- merge (deepCopy .) (dict "fsGroupChangePolicy" "OnRootMismatch") | toYaml | nindent 4 }}
  {{- end }}
  {{- include "millstream.scheduling" $both | trim | nindent 2 }}
  initContainers:
    - name: format
      {{- $replace := `[ "$POD_NAME" != "$REPLACE_LOST_DISK" ] || set -- "$@" --replace-lost-disk` }}
      {{- with include "millstream.command" ($hasPeers | ternary (printf "%s\n%s" $script $replace) $script) }}
      {{- . | nindent 6 }}
      {{- end }}
      args: ["format", "--ignore-formatted"]
      {{- include "millstream.container" $both | nindent 6 }}
      resources:
        requests:
          cpu: 100m
          memory: 128Mi
        limits:
          memory: 512Mi
          {{- /* A ResourceQuota on CPU limits rejects a pod unless every container has one. */}}
          {{- with dig "limits" "cpu" "" .resources }}
          cpu: {{ quote . }}
          {{- end }}
  containers:
    - name: millstream
      {{- with include "millstream.command" $script }}
      {{- . | nindent 6 }}
      {{- end }}
      args: ["serve"]
      {{- include "millstream.container" $both | nindent 6 }}
      ports:
        - name: grpc
          containerPort: 9092
        - name: admin
          containerPort: 9644
        {{- if and .hasClients $root.Values.kafka.enabled }}
        - name: kafka
          containerPort: 9093
        {{- end }}
        {{- if and .hasClients $root.Values.external.enabled }}
        - name: external-grpc
          containerPort: 19092
        {{- if $root.Values.kafka.enabled }}
        - name: external-kafka
          containerPort: 19093
        {{- end }}
        {{- end }}
        {{- if has "broker" .roles }}
        {{- range include "millstream.syslogPorts" $root | fromJsonArray }}
        - name: {{ .name }}
          containerPort: {{ .containerPort }}
          protocol: {{ .protocol }}
        {{- end }}
        {{- end }}
      {{- /* Recovery after an unclean stop may take a while, and counts as starting. */}}
      startupProbe:
        {{- include "millstream.probe" (list $root "startup" "/startupz") | nindent 8 }}
        periodSeconds: 2
        failureThreshold: 450
      readinessProbe:
        {{- include "millstream.probe" (list $root "ready" "/readyz") | nindent 8 }}
        periodSeconds: 5
      {{- /* This checks only the event loop, because a node without a quorum must not be restarted. */}}
      livenessProbe:
        {{- include "millstream.probe" (list $root "" "/healthz") | nindent 8 }}
        periodSeconds: 10
        failureThreshold: 6
      resources:
        {{- toYaml .resources | nindent 8 }}
  {{- $volumes := empty .storage | ternary (list (dict "name" "data" "emptyDir" dict)) list }}
  {{- if include "millstream.needsTemporaryFolder" $both }}
  {{- $volumes = append $volumes (dict "name" "temporary-files" "emptyDir" dict) }}
  {{- end }}
  {{- range include "millstream.secretVolumes" $both | fromYamlArray }}
  {{- $volumes = append $volumes (omit . "mountPath") }}
  {{- end }}
  {{- with and (include "millstream.readsArchive" (list $root .roles)) ($root.Values.archive).existingClaim }}
  {{- $volumes = append $volumes (dict "name" "archive" "persistentVolumeClaim" (dict "claimName" .)) }}
  {{- end }}
  {{- with concat $volumes $root.Values.extraVolumes }}
  volumes:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}
{{- end -}}

{{/* A pod whose annotation checksum/template differs from this is outdated. Takes (list ROOT WORKLOAD). */}}
{{- define "millstream.templateChecksum" -}}
{{- include "millstream.podTemplate" . | fromYaml | toJson | sha256sum -}}
{{- end -}}
