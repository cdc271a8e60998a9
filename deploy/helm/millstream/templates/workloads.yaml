{{- range $workload := include "millstream.workloads" . | fromJsonArray }}
{{- $both := list $ $workload }}
{{- $component := dict "app.kubernetes.io/component" .component }}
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
  podManagementPolicy: {{ include "millstream.podManagementPolicy" $both }}
  updateStrategy:
    {{- if $.Values.maintenance.holdUpdate }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    {{- /* Without this, a pod that is deleted during an update returns with the old template. */}}
    rollingUpdate:
      partition: 0
    {{- end }}
  selector:
    matchLabels:
      {{- include "millstream.workloadSelector" $both | nindent 6 }}
  template:
    {{- $template := include "millstream.podTemplate" $both | fromYaml }}
    {{- $_ := set $template.metadata.annotations "checksum/template" (include "millstream.templateChecksum" $both) }}
    {{- toYaml $template | nindent 4 }}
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
