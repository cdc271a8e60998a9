{{- $brokers := list . (include "millstream.workloadWith" (list . "broker") | fromJson) -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "millstream.metadata" (list . (include "millstream.fullname" .)) | nindent 2 }}
spec:
  selector:
    {{- include "millstream.workloadSelector" $brokers | nindent 4 }}
  ports:
    {{- include "millstream.servicePorts" $brokers | nindent 4 }}
