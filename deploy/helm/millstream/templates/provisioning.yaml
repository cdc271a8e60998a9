{{- with $declaration := include "millstream.declaration" . }}
{{- $values := $.Values }}
{{- $prefix := include "millstream.fullname" $ }}
{{- $name := printf "%s-provisioning" $prefix }}
{{- $component := dict "app.kubernetes.io/component" "provisioning" }}
{{- $folder := "/etc/millstream/provisioning" }}
{{- /* A code confirms one declaration. It also depends on the last used code, so a value that stays in the release confirms nothing more. */}}
{{- $usedCode := (include "millstream.installedProvisioning" $ | fromJson).usedCode }}
{{- $code := printf "apply-%s" (print $usedCode $declaration | sha256sum | trunc 8) }}
{{- $isConfirmed := eq $code (dig "confirm" "" $values.provisioning) }}
{{- /* A confirmed Job is always a hook, because a rollback would run it again. */}}
{{- $isHook := or $isConfirmed (dig "hook" true $values.provisioning) }}
{{- $ownSecret := $values.tls.existingSecret }}
{{- $hasCertificate := or (not $ownSecret) (eq (get (include "millstream.authModes" $ | fromJson) "tls.clientAuth") "required") }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "millstream.metadata" (list $ $name $component) | nindent 2 }}
  annotations:
    millstream/used-confirmation: {{ $isConfirmed | ternary $code $usedCode | quote }}
data:
  declaration.json: |
    {{- $declaration | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- if $isHook }}
  {{- include "millstream.metadata" (list $ $name $component) | nindent 2 }}
  annotations:
    {{- /* It does not run after a rollback, which must work even if the earlier declaration now needs a confirmation. */}}
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
  {{- else }}
  {{- /* Kubernetes can neither change a Job nor run it again, so each revision needs a new name. */}}
  {{- $revision := print $.Release.Revision (include "millstream.checksumWithoutStorage" $) | sha256sum | trunc 8 }}
  {{- include "millstream.metadata" (list $ (printf "%s-%s" $name $revision) $component) | nindent 2 }}
  {{- end }}
spec:
  backoffLimit: 3
  {{- if $isHook }}
  {{- /* `helm uninstall` does not delete hooks. The log stays available for a day. */}}
  ttlSecondsAfterFinished: 86400
  {{- end }}
  template:
    {{- include "millstream.jobPod" (list $ $component) | nindent 4 }}
      serviceAccountName: {{ include "millstream.serviceAccount" $ | quote }}
      containers:
        - name: apply
          {{- include "millstream.jobContainer" $ | nindent 10 }}
          args:
            - cluster
            - apply
            - {{ $folder }}/declaration.json
            - --bootstrap-servers={{ $prefix }}.{{ $.Release.Namespace }}.svc:9092
            - --timeout=5m
            {{- if $isConfirmed }}
            - --yes
            {{- else }}
            - --how-to-confirm=to confirm, repeat this upgrade with --set provisioning.confirm={{ $code }}
            {{- end }}
            {{- if $values.tls.enabled }}
            - -Xsecurity.protocol=SSL
            - -Xssl.ca.location={{ $folder }}/ca.crt
            {{- if $hasCertificate }}
            - -Xssl.certificate.location={{ $folder }}/tls.crt
            - -Xssl.key.location={{ $folder }}/tls.key
            {{- end }}
            {{- else if $values.auth.allowPlaintextCredentials }}
            - -Xplaintext.credentials.allow=true
            {{- end }}
            {{- if include "millstream.provisioningLogsIn" $ }}
            - --token-file={{ $folder }}/token
            {{- end }}
          volumeMounts:
            - name: provisioning
              mountPath: {{ $folder }}
              readOnly: true
      volumes:
        - name: provisioning
          projected:
            defaultMode: 288
            sources:
              - configMap:
                  name: {{ $name }}
              {{- if $values.tls.enabled }}
              - secret:
                  name: {{ $ownSecret | default (printf "%s-tls" $name) | quote }}
                  items:
                    - {key: ca.crt, path: ca.crt}
                    {{- if $hasCertificate }}
                    {{- $stem := empty $ownSecret | ternary "tls" "provisioning" }}
                    - {key: {{ $stem }}.crt, path: tls.crt}
                    - {key: {{ $stem }}.key, path: tls.key}
                    {{- end }}
              {{- end }}
              {{- if include "millstream.provisioningLogsIn" $ }}
              - secret:
                  name: {{ quote $values.auth.adminTokenSecret }}
                  items:
                    - {key: token, path: token}
              {{- end }}
              {{- range $index, $user := $values.provisioning.users }}
              - secret:
                  name: {{ quote .passwordSecret }}
                  items:
                    - {key: password, path: password-{{ $index }}}
              {{- end }}
              {{- range $index, $destination := ($values.provisioning.alerts).destinations }}
              {{- with .urlSecret }}
              - secret:
                  name: {{ quote . }}
                  items:
                    - {key: url, path: url-{{ $index }}}
              {{- end }}
              {{- range $number, $header := .headers }}
              {{- with .valueSecret }}
              - secret:
                  name: {{ quote . }}
                  items:
                    - {key: value, path: header-{{ $index }}-{{ $number }}}
              {{- end }}
              {{- end }}
              {{- end }}
{{- end }}
