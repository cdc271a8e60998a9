"""The process that parses lines before and after a mask, because a parser can be slow."""

from collections.abc import Iterator
from typing import Any

from msgspec import msgpack

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.masking.replacements import REPLACEMENT_PREFIX
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.policies.mask_checks.messages import Comparison
from millstream_server.policies.records import PlainRecord
from millstream_server.runtime.system.worker_process import serve

# A replacement is neither a level nor a time.
_INTERPRETED_FIELDS = ("level", "time")


def _run(task: bytes) -> bytes:
    return msgpack.encode(set(_broken_fields(msgpack.decode(task, type=Comparison))))


def _broken_fields(comparison: Comparison) -> Iterator[str]:
    """Yield the fields that disappear, or that change without having a replacement. The pattern
    ``<user>-<order>`` still matches a masked user, but divides the line at the wrong hyphen."""
    for original, masked in comparison.lines:
        after = _parsed_fields(comparison, masked)
        for name, value in _parsed_fields(comparison, original).items():
            is_masked = REPLACEMENT_PREFIX.decode() in str(after.get(name))
            if after.get(name) != value and (not is_masked or name in _INTERPRETED_FIELDS):
                yield name


def _parsed_fields(comparison: Comparison, record: PlainRecord) -> dict[str, Any]:
    """Return no fields if the line has another parser, or none."""
    parsers = ParserSet.decode(comparison.parsers)
    line = ParsedLine(comparison.topic, record.key, record.value, record.headers, parsers)
    depth = line.parser_depth
    if depth is None or line.layers[depth].format.title != comparison.parser_name:
        return {}
    return dict(line.layers[depth].fields) or {MESSAGE: line.layers[depth].inner}


def main() -> None:
    """Run tasks until the broker closes the socket."""
    serve(_run)


if __name__ == "__main__":
    main()
