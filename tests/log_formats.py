"""Sample lines of every log format, the wrappers around them, and a fuzz target for the parsers."""

import json
from datetime import UTC

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.layers import LAYERS_MAX, unwrap
from millstream_server.logs.fields.times.line_time import line_time_ns
from millstream_server.logs.formats.table import FORMATS

SAMPLES = [sample for row in FORMATS for sample in row.samples]
#: The second in which every sample was written.
SAMPLE_SECOND = 1769860800
_TIME = "2026-01-31T12:00:00.123456789Z"
WRAPPERS = {
    "docker": lambda text: json.dumps({"log": text + "\n", "stream": "stdout", "time": _TIME}),
    "cri": lambda text: f"{_TIME} stdout F {text}",
    "compose": lambda text: f"shop-1  | {text}",
    "kubectl": lambda text: f"[pod/shop-7d9f/app] {_TIME} {text}",
    "journald": lambda text: json.dumps({"PRIORITY": "6", "MESSAGE": text}),
    "journald-bytes": lambda text: json.dumps({"PRIORITY": "6", "MESSAGE": list(text.encode())}),
    "rfc5424": lambda text: f"<14>1 {_TIME} node shop 1 - - \ufeff{text}",
    "rfc3164": lambda text: f"<14>Jan 31 12:00:00 node shop[1]: {text}",
    "message": lambda text: json.dumps({"message": text}),
    "colours": lambda text: f"\x1b[1;31m{text[:9]}\x1b[0m{text[9:]}\r\n",
}


def check_line(data: bytes) -> None:
    """Run every parser of a line. No input may raise an exception."""
    line = ParsedLine("logs", None, data, ())
    interpret(line, SAMPLE_SECOND * 1000).SerializeToString()
    assert len(line.layers) <= LAYERS_MAX
    assert all(isinstance(text, str) for text in line.texts())
    for field in map(LineField, ["message", "level", *sorted(line.names())[:8]]):
        values = field.read(line)
        if values.rank is None:
            assert set(values.own_texts) <= set(values.texts(with_mentions=False))
    text = data.decode("utf-8", "replace")
    unwrap(text)
    line_time_ns(text, UTC, SAMPLE_SECOND * 10**9)
