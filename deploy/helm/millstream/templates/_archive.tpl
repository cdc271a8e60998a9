{{/* An upgrade with --reuse-values from a chart without an archive has no values under `archive`. */}}

{{/* The folder of a file:// URL, and nothing for any other URL. */}}
{{- define "millstream.archiveFolder" -}}
{{- $url := (.Values.archive).url | default "" -}}
{{- if hasPrefix "file:///" $url }}{{ trimPrefix "file://" $url | clean }}{{ end -}}
{{- end -}}

{{/* Nothing unless a workload needs the archive's Secret and claim. The controller reads the backup of a restore. Takes (list ROOT ROLES). */}}
{{- define "millstream.readsArchive" -}}
{{- if or (has "broker" (last .)) (and (has "metadata" (last .)) ((first .).Values.restore).from) }}true{{ end -}}
{{- end -}}

{{/* The archive's values that cannot work, one line for each. No line repeats a URL, which may contain a secret. */}}
{{- define "millstream.archiveProblems" -}}
{{- $archive := .Values.archive | default dict -}}
{{- $folder := include "millstream.archiveFolder" . -}}
{{- $urlPattern := `^((s3|gs|az)://[A-Za-z0-9][\w.-]*(/[^/@?#]+)*|file://(/[\w.-]+)+)/?$` -}}
{{- $from := (.Values.restore).from | default "" -}}
{{- if not $from }}
  {{- if (.Values.restore).backup }}
restore.backup has no effect without restore.from.
  {{- end }}
{{- else if not (regexMatch $urlPattern $from) }}
restore.from must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER. Credentials belong in archive.existingSecret.
{{- else if hasPrefix "file:" $from }}
  {{- $isMounted := and $folder (hasPrefix (print "file://" $folder "/") (print $from "/")) }}
  {{- range .Values.extraVolumeMounts }}
    {{- if hasPrefix (print "file://" (clean .mountPath) "/") (print $from "/") }}{{ $isMounted = true }}{{ end }}
  {{- end }}
  {{- if not $isMounted }}
A restore.from with file:// needs a volume that all nodes share. Add it to extraVolumes and extraVolumeMounts.
  {{- end }}
{{- end }}
{{- if not $archive.url }}
  {{- range $name, $value := $archive }}
    {{- if and $value (or (not $from) (eq $name "existingClaim")) }}
archive.{{ $name }} has no effect without archive.url.
    {{- end }}
  {{- end }}
{{- else if not (regexMatch $urlPattern $archive.url) }}
archive.url must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER. A server's address belongs in archive.endpoint, and credentials in archive.existingSecret.
{{- else if $folder }}
  {{- $isMounted := $archive.existingClaim }}
  {{- range .Values.extraVolumeMounts }}
    {{- if hasPrefix (print (clean .mountPath) "/") (print $folder "/") }}{{ $isMounted = true }}{{ end }}
  {{- end }}
  {{- if or (hasPrefix "/var/lib/millstream/" (print $folder "/")) (hasPrefix (print $folder "/") "/var/lib/millstream/") }}
archive.url must not overlap the data folder /var/lib/millstream. Use file:///archive.
  {{- else if not $isMounted }}
An archive.url with file:// needs a volume that all brokers share. Set archive.existingClaim to a ReadWriteMany claim.
  {{- end }}
{{- else if $archive.existingClaim }}
archive.existingClaim needs an archive.url with file://, such as file:///archive.
{{- end }}
{{- with $archive.endpoint }}
  {{- if not (regexMatch `^https?://[\w.:\[\]-]+(/[\w./~-]*)?$` .) }}
archive.endpoint must be http://HOST:PORT or https://HOST:PORT, without credentials.
  {{- else if and (regexMatch "^(file|gs):" (toString $archive.url)) (not (regexMatch "^(s3|az):" $from)) }}
archive.endpoint applies only to an archive.url with s3:// or az://.
  {{- end }}
{{- end }}
{{- with $archive.existingSecret }}
  {{- if not (regexMatch `^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$` .) }}
archive.existingSecret takes the name of a Secret, not a key. Run `kubectl create secret generic NAME --namespace {{ $.Release.Namespace }} --from-env-file=FILE`.
  {{- end }}
{{- end }}
{{- end -}}

{{/* A line if the values lead away from the installed archive. Takes (list ROOT INSTALLED). */}}
{{- define "millstream.changedArchive" -}}
{{- $values := (first .).Values -}}
{{- with get (last .).variables "MILLSTREAM_ARCHIVE__URL" }}
  {{- if and (ne (trimSuffix "/" .) (($values.archive).url | default "" | trimSuffix "/")) (not $values.maintenance.allowArchiveChange) }}
These values drop or change archive.url={{ . }}, so the archived records would be unreadable. Pass all earlier values again, or add --reuse-values. If you have copied the archive or no longer need it, set maintenance.allowArchiveChange=true.
  {{- end }}
{{- end }}
{{- end -}}
