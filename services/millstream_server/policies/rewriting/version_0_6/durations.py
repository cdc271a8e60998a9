"""``@duration_ms`` as version 0.6.0 read it: from the field with the shortest name."""

import re
from collections.abc import Iterable, Sequence

from millstream_server.logs.derived_fields.durations import milliseconds_in, unit_in_name
from millstream_server.logs.derived_fields.extractions import (
    Extraction,
    extracted_names,
    extraction_for,
)
from millstream_server.logs.derived_fields.fields import (
    DurationField,
    ExtractedField,
    ServerField,
    own_or_extracted,
)
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.extraction.possible_names import is_listed, possible_names

_NAME = re.compile(
    r"(?i)duration|latency|elapsed|(?:^|[._])took|(?:request|response|process)[._-]?time|^rt$"
)
_IMPLIED_UNITS = {
    "request_time": "s",
    "rt": "s",
    "responseTime": "ms",
    "http.server.request.duration": "s",
    "http.server.duration": "ms",
}
_OF_SERVERS = {
    "caddy_s": ServerField("duration", "resp_headers", "request.uri"),
    "envoy_ms": ServerField("duration", "response_code", "response_flags"),
    "envoy_without_flags_ms": ServerField("duration", "response_code", "upstream_host"),
    "traefik_ns": ServerField("Duration", "DownstreamStatus"),
}
_BEFORE_NUMBER = r"(?:^| )(?:[^ ?]*[(=])?"
_IN_TEXT = {
    "seconds": (
        r'" \d{3} \d+ (?:"[^"]*" |[^" ]+ )*?(?:rt=|request_time=)?(?P<seconds>\d+\.\d{3})(?: |$)'
    ),
    "ms": rf"{_BEFORE_NUMBER}(?P<ms>\d+(?:\.\d+)?) ?ms\b",
    "quantity": (
        rf"{_BEFORE_NUMBER}(?P<quantity>\d+(?:\.\d+)?(?: ?(?:µ|μ)|u|n)s|(?:\d+[hm])*\d+\.\d+s)\b"
    ),
}


class FormerDurationField(DurationField):
    """Reads single lines only."""

    def __init__(self, extractions: Sequence[Extraction]) -> None:
        super().__init__(extractions)
        # A line caches its derived values by this name. Any extraction may supply a former source.
        self.name = ExtractedField("@former_duration_ms", extractions).name
        self._in_text = {
            unit: ExtractedField(unit, [extraction_for("extract_regex", expression)])
            for unit, expression in _IN_TEXT.items()
        }

    def values_in(self, name: str, texts: Iterable[str]) -> list[str | None]:
        unit = _IMPLIED_UNITS.get(name) or unit_in_name(name)
        return [milliseconds_in(text, unit) for text in texts]

    def first_text(self, line: ParsedLine) -> str | None:
        names = [
            name
            for name in {*possible_names(line), *extracted_names(self.all_extractions)}
            if _NAME.search(name) and "upstream" not in name.lower() and is_listed(name)
        ]
        names.sort(key=lambda name: (name != "duration_ms", len(name), name))
        sources = {name: own_or_extracted(name, self.all_extractions) for name in names}
        sources |= {key: field for key, field in _OF_SERVERS.items() if field.name in names}
        if named := self.first_in(sources, line):
            return named
        in_text = self.first_in(self._in_text, line)
        return in_text if in_text and self.route.first_text(line) else None
