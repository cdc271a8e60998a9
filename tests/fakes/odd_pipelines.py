"""Random LogQL pipelines, and lines in which streams, metadata and parsers compete for a label."""

import json

from millstream_server.logs.fields.loki.streams import PushedStream
from tests.fakes.odd_lines import Records

LABELS = ("n", "n", "a_b", "app", "level", "host", "service_name", "detected_level", "topic", "_1")
_KEYS = ("n", "n", "a_b", "a.b", "a", "app", "level", "host", "service", "1", "", "__error__")
_VALUES = (
    *(
        '"shop"',
        '"error"',
        '""',
        "7",
        "7",
        "-0",
        "1.50",
        "1e3",
        '"2s"',
        '"NaN"',
        "true",
        "null",
        "[7]",
    ),
    *('{"b":7}', '{"b":"shop","b":1}', r'"s\u0068op"', r'"\d"', '"x n=1"', '"é"', '"3kb"', "0.5"),
    *('"10.0.0.1"', '"::1"', '"sh\x1b[0mop"'),
)
_BROKEN = (None, b"", b"[7]", b"{}", b' {"n":7}', b'{"n":7', b'{"n":"\xff"}', b'n="7', b"n=7=7 n=8")
_FILTERS = ('="shop"', '!=""', '=""', '=~"s.*|7"', '!~".+"', ">1", "<=1.5", "!=7", ">1s", ">1kb")
_STAGES = (
    *("| json", "| json", "| json", "| logfmt", "| logfmt", "| logfmt --strict", "| unpack"),
    *('| json n="a.b", app', '| json n="n[0]"', '| logfmt n="a.b", a_b', "| logfmt --keep-empty"),
    *(
        '|= "7" or "é"',
        '!= "shop"',
        '|~ "(?i)SHOP|^n"',
        '!~ "7$"',
        '| __error__=""',
        '| __error__!=""',
    ),
    *("| drop __error__", '| drop app, n="7"', '| keep n, app="shop"', "| label_format n=app"),
    *('| app_extracted="shop"', '| __error_details__=~".*array"'),
    *('| pattern "<_>=<n> <a_b>"', '| pattern `{"<app>":<n>,`', '| pattern "<level>é<n>"'),
    *(r"| regexp `(:|=)(?P<n>[\d.]+)(?P<app>s)?`", r"| regexp `\Q=\E(?P<n>.)`", "| decolorize"),
    *('|> "<_>7<_>" or "{}"', '!> "n=<_>"', '|= ip("10.0.0.0/8")', '| n != ip("::1")'),
    *('| line_format "{{.n}}"', '| line_format "n={{.app}} é{{.n}}" |= "n=shop"'),
    *('| line_format "{{div 7 .n}}" |= "1"', '| label_format n="{{.app}}", app="{{.n}}7"'),
    *('| label_format level=app, n="{{.level}}"', '| label_format n="{{len .}}"'),
)
_SELECTORS = ('topic="logs"', 'topic="logs"', 'app="shop"', 'service_name=~"shop|unk.*", host=""')


def pipeline_records(random, count):
    """Return lines of JSON and logfmt, of which some were pushed."""
    headers = [
        (),
        [("n", b"7"), ("host", b"web")],
        PushedStream({"app": "shop"}).headers(0),
        PushedStream({"app": "shop"}).headers(500_000, [("level", "error"), ("a.b", "1")]),
        PushedStream({"job": "mail", "n": "2"}).headers(7),
    ]
    values = []
    for _ in range(count):
        pairs = [(random.choice(_KEYS), random.choice(_VALUES)) for _ in range(3)]
        as_json = "{" + ",".join(f"{json.dumps(key)}:{value}" for key, value in pairs) + "}"
        as_logfmt = " ".join(f"{key}={value}" for key, value in pairs)
        text = random.choice((as_json, as_logfmt))
        values.append(random.choice(_BROKEN) if random.random() < 0.1 else text.encode())
    return Records(values, random.choices(headers, (5, 1, 5, 1, 1), k=count))


def odd_pipeline(random):
    """Return a log query."""

    def label_filter():
        return random.choice(LABELS) + random.choice(_FILTERS)

    stages = []
    for _ in range(random.choice((0, 1, 1, 2, 3))):
        stages.append(random.choice(_STAGES))
        if random.random() < 0.5:
            form = random.choice(("| {}", "| {}", "| {} or {}", "| {} and {}"))
            stages.append(form.format(label_filter(), label_filter()))
    return " ".join([f"{{{random.choice(_SELECTORS)}}}", *stages])
