"""The query that finds the spans and lines of a trace or request. No I/O."""

import re
from collections.abc import Iterator

from millstream_server.logs.fields.traces.ids import (
    DECIMAL_ID_NAME,
    ID_NAMES,
    TRACE_ID_NAMES,
    hexadecimal_id,
    normalized_id,
    shortest_spelling,
    traceparent_ids,
)
from millstream_server.search.terms.values import quoted_value

_ID_LENGTH_MAX = 200
# A shorter id could be a word of unrelated lines.
_UNIQUE_ID_LENGTH = 16
_HEADER_NAME = re.compile(r"(?i)\Atraceparent\s*[:=]\s*")
_DIGITS_OF_64_BITS = 16
_MISSING_FIELD = re.compile(r"No [\w ]+ has (the field |@duration_ms)")


def id_in(text: str) -> str:
    """Return the id that a user means, such as the trace id in a ``traceparent``. Raises
    ValueError."""
    text = text.strip()
    if len(text) > _ID_LENGTH_MAX:
        raise ValueError(f"must have at most {_ID_LENGTH_MAX} characters")
    if not text.isprintable() or not any(map(str.isalnum, text)):
        raise ValueError("must be the value of a field such as request_id or trace_id")
    text = traceparent_ids(_HEADER_NAME.sub("", text))[0] or text
    return text.lower() if text.lower() == hexadecimal_id(text) else text


def query_for(wanted_id: str) -> str:
    """Return the query for an id. A long id also counts outside of its field, as in the last column
    of an access log, or in the ``traceparent`` of an SQL comment."""
    value = quoted_value(wanted_id)
    trace_id = hexadecimal_id(wanted_id)
    if len(wanted_id) < _UNIQUE_ID_LENGTH:
        terms = [f"{name}={value}" for name in ID_NAMES]
    else:
        terms = [f"trace_id={value}", f"word=<{value}>"]
        if wanted_id != trace_id:
            terms.insert(0, f"request_id={value}")
    if trace_id:
        terms += _terms_for_spellings(trace_id)
    return " OR ".join(dict.fromkeys(terms))


def _terms_for_spellings(trace_id: str) -> Iterator[str]:
    """Yield terms for a trace id as OTLP, Zipkin, Jaeger and Datadog write it."""
    shortest = shortest_spelling(trace_id)
    zipkin = shortest.zfill(_DIGITS_OF_64_BITS) if len(shortest) <= _DIGITS_OF_64_BITS else trace_id
    # As a word, a padded counter would also find the id of a span.
    is_counter = shortest.startswith("0")
    for spelling in (trace_id, zipkin, shortest):
        yield f"trace_id={spelling}"
        if len(spelling) >= _UNIQUE_ID_LENGTH and not is_counter:
            yield f"word=<{spelling}>"
    if len(shortest) < _UNIQUE_ID_LENGTH:
        yield from (f"{name}={shortest}" for name in TRACE_ID_NAMES)
    if len(shortest) <= _DIGITS_OF_64_BITS:
        yield f"{DECIMAL_ID_NAME}={int(trace_id, 16)}"


def span_query_for(wanted_id: str) -> str:
    """Return the query for only the spans of a trace."""
    value = quoted_value(hexadecimal_id(wanted_id) or wanted_id)
    return f"trace_id={value} span_kind=* duration_ms=*"


def query_notes(wanted_id: str) -> list[str]:
    """Return a note if the query may find unrelated lines, or miss some that contain the id."""
    if normalized_id(wanted_id) is None:
        return ["This id looks like a placeholder, so its lines may belong to many requests."]
    if len(wanted_id) >= _UNIQUE_ID_LENGTH:
        return []
    return [
        "This id is short, so only fields such as request_id and trace_id were compared. "
        "A search for word=<ID> also finds it in other text."
    ]


def is_about_missing_field(warning: str) -> bool:
    """True for a warning that is normal for these queries. They try several fields, of which most
    applications have only one."""
    return _MISSING_FIELD.match(warning) is not None
