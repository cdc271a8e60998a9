{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
{{- $both := list $ $workload }}
{{- $component := dict "app.kubernetes.io/component" .component }}
{{- $script := include "millstream.startScript" $both }}
{{- $hasPeers := gt (int .voters) 1 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "millstream.metadata" (list $ .name $component) | nindent 2 }}
spec:
  clusterIP: None
  {{- /* Nodes must find one another before they are ready. */}}
  publishNotReadyAddresses: true
  selector:
    {{- include "millstream.workloadSelector" $both | nindent 4 }}
  ports:
    {{- include "millstream.servicePorts" $both | nindent 4 }}
{{- if $.Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "millstream.metadata" (list $ .name) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "millstream.workloadSelector" $both | nindent 6 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "millstream.metadata" (list $ .name $component) | nindent 2 }}
spec:
  serviceName: {{ .name }}
  replicas: {{ int .replicas }}
  {{- /* A metadata node is ready only once a majority runs. Elsewhere, OrderedReady keeps an update from stopping a second pod. */}}
  podManagementPolicy: {{ $hasPeers | ternary "Parallel" "OrderedReady" }}
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      {{- include "millstream.workloadSelector" $both | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "millstream.workloadSelector" $both | fromYaml) $.Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9644" "checksum/settings" (include "millstream.sharedVariables" $ | sha256sum) }}
        {{- mergeOverwrite $annotations $.Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "millstream.serviceAccount" $ | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .terminationGracePeriodSeconds }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $.Values.podSecurityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- include "millstream.scheduling" $both | trim | nindent 6 }}
      initContainers:
        - name: format
          {{- $replace := `[ "$POD_NAME" != "$REPLACE_LOST_DISK" ] || set -- "$@" --replace-lost-disk` }}
          {{- with include "millstream.command" ($hasPeers | ternary (printf "%s\n%s" $script $replace) $script) }}
          {{- . | nindent 10 }}
          {{- end }}
          args: ["format", "--ignore-formatted"]
          {{- include "millstream.container" $both | nindent 10 }}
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
          {{- . | nindent 10 }}
          {{- end }}
          args: ["serve"]
          {{- include "millstream.container" $both | nindent 10 }}
          ports:
            - name: grpc
              containerPort: 9092
            - name: admin
              containerPort: 9644
            {{- if and .hasClients $.Values.kafka.enabled }}
            - name: kafka
              containerPort: 9093
            {{- end }}
            {{- if and .hasClients $.Values.external.enabled }}
            - name: external-grpc
              containerPort: 19092
            {{- if $.Values.kafka.enabled }}
            - name: external-kafka
              containerPort: 19093
            {{- end }}
            {{- end }}
            {{- if has "broker" .roles }}
            {{- range include "millstream.syslogPorts" $ | fromJsonArray }}
            - name: {{ .name }}
              containerPort: {{ .containerPort }}
              protocol: {{ .protocol }}
            {{- end }}
            {{- end }}
          {{- /* Recovery after an unclean stop may take a while, and counts as starting. */}}
          startupProbe:
            {{- include "millstream.probe" (list $ "startup" "/startupz") | nindent 12 }}
            periodSeconds: 2
            failureThreshold: 450
          readinessProbe:
            {{- include "millstream.probe" (list $ "ready" "/readyz") | nindent 12 }}
            periodSeconds: 5
          {{- /* This checks only the event loop, because a node without a quorum must not be restarted. */}}
          livenessProbe:
            {{- include "millstream.probe" (list $ "" "/healthz") | nindent 12 }}
            periodSeconds: 10
            failureThreshold: 6
          resources:
            {{- toYaml .resources | nindent 12 }}
      {{- $volumes := empty .storage | ternary (list (dict "name" "data" "emptyDir" dict)) list }}
      {{- range include "millstream.secretVolumes" $both | fromYamlArray }}
      {{- $volumes = append $volumes (omit . "mountPath") }}
      {{- end }}
      {{- with and (include "millstream.readsArchive" (list $ .roles)) ($.Values.archive).existingClaim }}
      {{- $volumes = append $volumes (dict "name" "archive" "persistentVolumeClaim" (dict "claimName" .)) }}
      {{- end }}
      {{- with concat $volumes $.Values.extraVolumes }}
      volumes:
        {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- with .storage }}
  volumeClaimTemplates:
    {{- /* The API server adds apiVersion, kind and volumeMode, so GitOps tools would report their absence as a difference. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        volumeMode: Filesystem
        {{- with .className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .size }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  {{- end }}
{{- end }}
