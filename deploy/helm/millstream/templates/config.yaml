{{- $name := include "millstream.fullname" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millstream.metadata" (list . $name) | nindent 2 }}
data:
  {{- include "millstream.sharedVariables" . | fromJson | toYaml | nindent 2 }}
  {{- /* This is not part of the checksum, because no other metadata node may restart while one has no disk. */}}
  {{- with .Values.maintenance.replaceLostDisk }}
  REPLACE_LOST_DISK: {{ quote . }}
  {{- end }}
---
{{- /*
The data on the volumes belongs to this cluster id and these voters, so this ConfigMap is kept as long as the volumes are. It is
immutable, which protects the quorum even from tools that render the chart without access to the Kubernetes cluster.
*/}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millstream.metadata" (list . (printf "%s-identity" $name)) | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    {{- /* The next upgrade compares these. They are kept here because some procedures delete the StatefulSets first. */}}
    millstream/auth-modes: {{ include "millstream.authModes" . | quote }}
    millstream/host-spread: {{ include "millstream.hostSpreads" . | quote }}
    millstream/storage: {{ include "millstream.storage" . | quote }}
    millstream/checksum-without-storage: {{ include "millstream.checksumWithoutStorage" . | quote }}
immutable: true
data:
  MILLSTREAM_CLUSTER__ID: {{ include "millstream.clusterId" . | quote }}
  MILLSTREAM_CONTROLLER__QUORUM__VOTERS: {{ include "millstream.voters" . | quote }}
