{{- $problems := printf "%s%s" (include "millstream.valueProblems" .) (include "millstream.upgradeProblems" .) -}}
{{- with splitList "\n" $problems | compact | uniq -}}
{{- fail (printf "\n- %s" (join "\n- " .)) -}}
{{- end -}}
