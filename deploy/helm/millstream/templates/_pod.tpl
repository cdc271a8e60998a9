{{/* The parts of a pod. Each takes (list ROOT WORKLOAD). */}}

{{/* The shell commands for the settings that differ between the pods of a StatefulSet, and that $(NAME) cannot express. */}}
{{- define "millstream.startScript" -}}
{{- $values := (first .).Values -}}
{{- $workload := last . -}}
{{- if eq $values.shape "combined" }}
[ "$POD_INDEX" -lt {{ $workload.voters }} ] || export MILLSTREAM_PROCESS__ROLES=broker,coordinator
{{- end }}
{{- if and $values.external.enabled (eq $values.external.type "NodePort") $workload.hasClients }}
{{- $host := $values.external.nodePort.host | default "$host" }}
{{- if not $values.external.nodePort.host }}
case $HOST_IP in *:*) host="[$HOST_IP]" ;; *) host=$HOST_IP ;; esac
{{- end }}
port=$$(({{ add $values.external.nodePort.first $workload.nodePort }} + 2 * POD_INDEX))
export MILLSTREAM_ADVERTISED__LISTENERS="$MILLSTREAM_ADVERTISED__LISTENERS,EXTERNAL://{{ $host }}:$port"
{{- if $values.kafka.enabled }}
export MILLSTREAM_KAFKA__ADVERTISED__LISTENER="$MILLSTREAM_KAFKA__ADVERTISED__LISTENER,EXTERNAL://{{ $host }}:$$((port + 1))"
{{- end }}
{{- end }}
{{- end -}}

{{/* The command that runs a script before millstream, if there is a script. Takes the script. */}}
{{- define "millstream.command" -}}
{{- with trim . -}}
command:
  - /bin/sh
  - -c
  - |
    {{- . | nindent 4 }}
    exec millstream "$@"
  - millstream
{{- end -}}
{{- end -}}

{{/* What the init container and the node's container have in common. */}}
{{- define "millstream.container" -}}
{{- $root := first . -}}
{{- $workload := last . -}}
{{- $values := $root.Values -}}
{{- $name := include "millstream.fullname" $root -}}
{{- $fields := dict "POD_INDEX" "metadata.labels['apps.kubernetes.io/pod-index']" "POD_NAME" "metadata.name" "POD_NAMESPACE" "metadata.namespace" -}}
{{- $_ := set $fields "MILLSTREAM_STATEFULSET_REVISION" "metadata.labels['controller-revision-hash']" -}}
{{- if and $values.external.enabled (not (include "millstream.externalHost" (list $root ""))) -}}
  {{- $_ := set $fields "HOST_IP" "status.hostIP" -}}
{{- end -}}
{{- if $values.spread.zoneAsRack -}}
  {{- $_ := set $fields "MILLSTREAM_BROKER__RACK" "metadata.labels['topology.kubernetes.io/zone']" -}}
{{- end -}}
image: {{ include "millstream.image" $root | quote }}
{{- with $values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
envFrom:
  - configMapRef:
      name: {{ $name }}
  - configMapRef:
      name: {{ $name }}-identity
  {{- with and (include "millstream.readsArchive" (list $root $workload.roles)) ($values.archive).existingSecret }}
  - secretRef:
      name: {{ quote . }}
  {{- end }}
env:
  {{- range $variable, $path := $fields }}
  - name: {{ $variable }}
    valueFrom:
      fieldRef:
        fieldPath: {{ $path }}
  {{- end }}
  {{- range $variable, $value := include "millstream.variables" (include "millstream.workloadSettings" . | fromJson) | fromJson }}
  - name: {{ $variable }}
    value: {{ quote $value }}
  {{- end }}
  {{- range $variable, $value := include "millstream.variables" $workload.settings | fromJson }}
  - name: {{ $variable }}
    value: {{ $value | replace "$" "$$" | quote }}
  {{- end }}
  {{- with concat $values.extraEnv ($workload.extraEnv | default list) }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with $values.securityContext }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
volumeMounts:
  - name: data
    mountPath: /var/lib/millstream
  {{- if include "millstream.needsTemporaryFolder" . }}
  - name: temporary-files
    mountPath: /tmp
  {{- end }}
  {{- if and (include "millstream.readsArchive" (list $root $workload.roles)) ($values.archive).existingClaim }}
  - name: archive
    mountPath: {{ include "millstream.archiveFolder" $root | quote }}
  {{- end }}
  {{- range include "millstream.secretVolumes" . | fromYamlArray }}
  - name: {{ .name }}
    mountPath: {{ .mountPath }}
    readOnly: true
  {{- end }}
  {{- with $values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* Nothing if the values already mount a volume at /tmp. Commands such as `millstream backup` write there. */}}
{{- define "millstream.needsTemporaryFolder" -}}
{{- $root := first . -}}
{{- $paths := list -}}
{{- range $root.Values.extraVolumeMounts }}{{ $paths = append $paths (clean .mountPath) }}{{ end -}}
{{- if and (include "millstream.readsArchive" (list $root (last .).roles)) ($root.Values.archive).existingClaim -}}
  {{- $paths = append $paths (include "millstream.archiveFolder" $root) -}}
{{- end -}}
{{- if not (has "/tmp" $paths) }}true{{ end -}}
{{- end -}}

{{/*
The volumes with Secrets, each with its mountPath. They are mounted as folders, because a file that is mounted with subPath
is never renewed. All pods of a StatefulSet have the same volumes, so each pod sees the keys of its StatefulSet, and no others.
*/}}
{{- define "millstream.secretVolumes" -}}
{{- $root := first . -}}
{{- $values := $root.Values -}}
{{- $workload := last . -}}
{{- if $values.tls.enabled }}
- name: tls
  mountPath: /etc/millstream/tls
  {{- if $values.tls.existingSecret }}
  secret:
    secretName: {{ quote $values.tls.existingSecret }}
    defaultMode: 288
    items:
      - {key: ca.crt, path: ca.crt}
      {{- range until (int $workload.replicas) }}
      - {key: {{ $workload.name }}-{{ . }}.crt, path: {{ $workload.name }}-{{ . }}.crt}
      - {key: {{ $workload.name }}-{{ . }}.key, path: {{ $workload.name }}-{{ . }}.key}
      {{- end }}
  {{- else }}
  projected:
    defaultMode: 288
    sources:
      {{- range until (int $workload.replicas) }}
      - secret:
          name: {{ $workload.name }}-{{ . }}-tls
          items:
            - {key: tls.crt, path: {{ $workload.name }}-{{ . }}.crt}
            - {key: tls.key, path: {{ $workload.name }}-{{ . }}.key}
            - {key: ca.crt, path: {{ $workload.name }}-{{ . }}.ca.crt}
      {{- end }}
  {{- end }}
{{- end }}
{{- with $values.auth.adminTokenSecret }}
{{ include "millstream.secretVolume" (list "admin-token" "admin" . "token") }}
{{- end }}
{{- with $values.auth.clusterSecret }}
{{ include "millstream.secretVolume" (list "cluster-secret" "cluster" . "secret") }}
{{- end }}
{{- if and ($values.auth.sso).clientSecret (has "broker" $workload.roles) }}
{{ include "millstream.secretVolume" (list "sso-client" "sso" $values.auth.sso.clientSecret "secret") }}
{{- end }}
{{- with ($values.auth.sso).caSecret }}
{{ include "millstream.secretVolume" (list "sso-ca" "sso-ca" . "ca.crt") }}
{{- end }}
{{- if and $values.external.enabled $values.external.tls.existingSecret $workload.hasClients }}
{{- $volume := list "external-tls" "external" $values.external.tls.existingSecret "tls.crt" "tls.key" }}
{{ include "millstream.secretVolume" (empty (include "millstream.externalHasOwnCa" $root) | ternary $volume (append $volume "ca.crt")) }}
{{- end }}
{{- end -}}

{{/* Takes (list VOLUME FOLDER SECRET KEY…). The mode 288 is 0440. */}}
{{- define "millstream.secretVolume" -}}
- name: {{ index . 0 }}
  mountPath: /etc/millstream/{{ index . 1 }}
  secret:
    secretName: {{ index . 2 | quote }}
    defaultMode: 288
    items:
      {{- range slice . 3 }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end -}}

{{/* Where the pods may run. */}}
{{- define "millstream.scheduling" -}}
{{- $values := (first .).Values -}}
{{- $workload := last . -}}
{{- $peers := dict "matchLabels" (include "millstream.workloadSelector" . | fromYaml) -}}
{{- $affinity := deepCopy ($workload.affinity | default dict) -}}
{{- $constraints := list -}}
{{- $hostSpread := include "millstream.hostSpread" . -}}
{{- $hostRules := include "millstream.hostRules" . | fromJson -}}
{{- if eq $hostSpread "required" -}}
  {{- $rule := "requiredDuringSchedulingIgnoredDuringExecution" -}}
  {{- $terms := append (dig "podAntiAffinity" $rule list $affinity) $hostRules.required -}}
  {{- $_ := mergeOverwrite $affinity (dict "podAntiAffinity" (dict $rule $terms)) -}}
{{- else if eq $hostSpread "preferred" -}}
  {{- $constraints = append $constraints $hostRules.preferred -}}
{{- end -}}
{{- if ne $values.spread.zones "none" -}}
  {{- $otherwise := eq $values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" -}}
  {{- $constraints = append $constraints (dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" $otherwise "labelSelector" $peers) -}}
{{- end -}}
{{- range $key, $value := dict "affinity" $affinity "topologySpreadConstraints" $constraints "nodeSelector" $workload.nodeSelector "tolerations" $workload.tolerations "priorityClassName" $values.priorityClassName }}
{{- if $value }}
{{ toYaml (dict $key $value) }}
{{- end }}
{{- end }}
{{- end -}}

{{/* A probe's action. With TLS it uses the admin port, because kubelets have no certificate. Takes (list ROOT SERVICE PATH). */}}
{{- define "millstream.probe" -}}
{{- if (first .).Values.tls.enabled -}}
httpGet:
  path: {{ index . 2 }}
  port: admin
{{- else -}}
grpc:
  port: 9092
  {{- with index . 1 }}
  service: {{ . }}
  {{- end }}
{{- end }}
timeoutSeconds: 5
{{- end -}}
