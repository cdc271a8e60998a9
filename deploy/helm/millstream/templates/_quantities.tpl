{{/* The number that a Kubernetes quantity such as 250m or 1.5Gi stands for. Empty if the argument is not a quantity. */}}
{{- define "millstream.quantity" -}}
{{- $factors := dict
  "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15
  "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624
-}}
{{- $number := regexFind `^[0-9]*\.?[0-9]+([eE][+-]?[0-9]+)?` (toString .) -}}
{{- $factor := get $factors (trimPrefix $number (toString .)) -}}
{{- if and $number $factor }}{{ mulf $number $factor }}{{ end -}}
{{- end -}}
