# Lists the Makefile's main targets under their headings, or with -v group=bench, the names that
# `make bench` takes. A target is documented as "name: prerequisites ## Description: VARIABLES".
BEGIN { FS = ":.*## " }

!group && /^## / { print (headings++ ? "\n" : "") substr($0, 4) }

!group && /^[a-z-]+:.*## / { printf "  %-9s %s\n", $1, $2 }

group && index($1, group "/") == 1 {
  split($2, parts, ": ")
  printf "  %-16s %s\n", substr($1, length(group) + 2), parts[1]
  if (parts[2]) printf "  %-16s %s\n", "", parts[2]
}
