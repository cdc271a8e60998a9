{{- /* The other checks rely on each value being well-formed. */ -}}
{{- $problems := include "millstream.mistakes" . -}}
{{- if not $problems -}}
{{- $problems = printf "%s%s%s" (include "millstream.valueProblems" .) (include "millstream.upgradeProblems" .) (include "millstream.missingHosts" .) -}}
{{- end -}}
{{- /* The user is told to delete a StatefulSet only if the upgrade can succeed afterwards. */ -}}
{{- if not $problems -}}
{{- with include "millstream.manualSteps" . -}}
{{- $problems = include "millstream.missingPrerequisites" $ | default . -}}
{{- end -}}
{{- end -}}
{{- with splitList "\n" $problems | compact | uniq -}}
{{- fail (printf "\n- %s" (join "\n- " .)) -}}
{{- end -}}
