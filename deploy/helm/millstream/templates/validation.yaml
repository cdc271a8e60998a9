{{- /* The other checks rely on each value being well-formed. */ -}}
{{- $problems := include "millstream.mistakes" . -}}
{{- if not $problems -}}
{{- $problems = printf "%s%s" (include "millstream.valueProblems" .) (include "millstream.upgradeProblems" .) -}}
{{- end -}}
{{- with splitList "\n" $problems | compact | uniq -}}
{{- fail (printf "\n- %s" (join "\n- " .)) -}}
{{- end -}}
