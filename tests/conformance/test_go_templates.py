"""Compares LogQL's templates with Go's packages text/template, fmt, regexp and time."""

import json
import subprocess
from itertools import product
from pathlib import Path

import pytest

from millstream_server.search.logql.templates.functions.limits import Budget, TemplateError
from millstream_server.search.logql.templates.functions.values import LabelMap
from millstream_server.search.logql.templates.parser import parse_template
from millstream_server.search.logql.templates.rendering import TemplateInput, render
from tests.programs import installed
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.full

LABELS = {
    "a": 'größe "x"\t\x01',
    "n": "42",
    "json": '{"list":[1,2.5,"x",true,{"b":null}],"big":1234567,"map":{"z":1,"y":[]}}',
}
_SYNTAX = r"""
a {{- .n }} b {{ .n -}} c {{-3}} {{- /* note */ -}} d {{/* }} */}} }} { {{.missing}}
{{ . }} {{ $.n }} {{ len . }} {{ index . "n" }} {{ index . "missing" }} {{ len .a }}
{{ $x := 1 }}{{ if .n }}{{ $x = 2 }}{{ $x := 3 }}{{ $x }}{{ end }}{{ $x }}
{{ if .missing }}1{{ else if eq .n "7" "42" }}2{{ else }}3{{ end }}
{{ if $x := .missing }}1{{ else }}[{{ $x }}]{{ end }}
{{ with .missing }}1{{ else with .n }}{{ . }}{{ $.a }}{{ else }}3{{ end }}
{{ with .missing }}1{{ else }}{{ .n }}{{ end }}
{{ with .n }}{{ .a }}{{ end }}
{{ range $key, $value := . }}{{ $key }}={{ $value }},{{ end }}
{{ range 3 }}{{ . }}{{ end }}{{ range 0 }}{{ else }}none{{ end }}
{{ range $i, $e := (fromJson .json).list }}{{ $i }}:{{ $e }} {{ end }}
{{ with fromJson .json }}{{ . }} {{ .big }} {{ .map.y }} {{ .missing }} {{ index .list 2 }}{{ end }}
{{ fromJson "x" }}{{ range fromJson "x" }}1{{ end }}
{{ (fromJson .json).missing.deeper }}
{{ range .n }}{{ end }}
{{ and 1 "" (index .n 9) }}|{{ or 0 .n (index .n 9) }}|{{ .n | and 1 }}|{{ not .n }}|{{ or "" 0 }}
{{ lt 1 2 }} {{ le "b" "a" }} {{ gt 1.5 1.25 }} {{ ge 2 2 }} {{ ne .n "42" }} {{ eq true true }}
{{ eq .n 42 }}
{{ lt 1 1.5 }}
{{ lt true false }}
{{ 0x1F }} {{ 017 }} {{ 1_000 }} {{ 1e3 }} {{ -.5 }} {{ 1e6 }} {{ 1e-5 }} {{ 1.0 }} {{ `\n` }}
{{ print 1 2 "a" 3 .n true nil }}{{ println 1 "a" }}{{ .n | printf "%s|%s" "b" | len }}
{{ printf "%d%% %s %" 1 }}{{ printf "a" 1 "b" }}
{{ slice .n 1 }} {{ slice .a 0 2 }} {{ index .n 0 }}
{{ slice .n 0 3 }}
{{ Replace .n "" "-" -1 }} {{ Replace "aaa" "a" "b" 2 }} {{ Trim "xyax" "xy" }} {{ ToUpper .a }}
{{ title "the o'neil_x éa-b" }} {{ urldecode "a+b%C3%A9" }} {{ urlquery "a b/é~*" }}
{{ urldecode "%zz" }}
{{ ToUpper 1 }}
{{ .n .a }}
{{ .n.a }}
{{ $y }}
{{ if .n }}
{{ end }}
{{ .n
{{ }}
{{ .n-1 }}
{{ (.n }}
""".strip().splitlines()
_DIRECTIVES = ["v", "s", "q", "d", "f", "e", "g", "x", "t", "8v", "-8s", ".2s", "08d", "+d", ".3d"]
_DIRECTIVES += ["8.2f", "-8.0f", "+08.1f", " d", ".3g", "X", "b", "o", "c", "T", "6.2v", "05s"]
_VALUES = [".a", ".n", "42", "-7", "0", "2.5", "-1234567.891", "0.00001234", "true"]
_REGEXES = ["", "x*", "(?P<g>ö)|(e)", "^.", r"\b", "(r)(.)", "$"]
_REPLACEMENTS = ["-", "$1", "$1x", "${1}x", "$g$$", "$", "$0$9", "${2"]
_TIMES = [
    ("2006-01-02T15:04:05.999999999Z07:00", "2024-02-29T03:04:05.12+05:30"),
    ("2006-01-02T15:04:05Z07:00", "2024-02-29T23:04:05.123456789Z"),
    ("02/Jan/2006:15:04:05 -0700", "09/oct/2023:13:55:36 -0800"),
    ("Mon Jan _2 3:04:05PM MST 06", "Tue Nov  7 12:13:20AM UTC 99"),
    ("Monday, January 2 2006 002", "Friday, March 1 2024 061"),
    ("20060102 150405,000", "20231114 221320,007"),
    ("2006-01-02", "2023-02-30"),
    ("2006-01-02", "2023-02-03 and more"),
]


def _templates():
    yield from _SYNTAX
    for directive, value in product(_DIRECTIVES, _VALUES):
        is_float = "." in value[1:]
        # Go would print a float in hexadecimal or binary, and an integer as a quoted character.
        if not (directive in "xXb" if is_float else directive == "q" and value[-1].isdigit()):
            yield f'{{{{ printf "%{directive}" {value} }}}}'
    for regex, replacement in product(_REGEXES, _REPLACEMENTS):
        yield f"{{{{ regexReplaceAll `{regex}` .a `{replacement}` }}}}"
    for layout, text in _TIMES:
        yield f'{{{{ __timestamp__.Format "{layout}" }}}}'
        yield f'{{{{ with toDate "{layout}" "{text}" }}}}{{{{ . }}}} {{{{ .Unix }}}}{{{{ end }}}}'
        yield f'{{{{ (toDate "{layout}" "{text}").Format "{layout} pm 1/2 4:5 Z07 .00" }}}}'


def _result(template):
    line = TemplateInput(LabelMap(LABELS), "", 1_700_000_047_120_034_000)
    try:
        return render(parse_template(template), line, Budget())
    except ValueError, TemplateError:
        return None


def test_templates_give_the_results_and_errors_of_go():
    templates = list(_templates())
    output = subprocess.check_output(
        [installed("go", "golang"), "run", Path(__file__).with_name("go_templates.go")],
        input=json.dumps({"labels": LABELS, "templates": templates}).encode(),
        timeout=LIMIT_S,
    )
    differences = [
        (template, _result(template), expected)
        for template, expected in zip(templates, json.loads(output), strict=True)
        if _result(template) != expected
    ]
    assert differences == []
