"""Keeps a mask from changing the parts of a Celery envelope that workers depend on."""

import json
from collections.abc import Iterator
from typing import Any

from millstream.record.reserved_headers import CELERY_MEMBERS
from millstream_server.logs.masking.expressions import Span
from millstream_server.logs.masking.findings import Finding


def outside_reserved_members(envelope: bytes, findings: list[Finding]) -> list[Finding]:
    """Return the findings that are not within one of ``CELERY_MEMBERS`` with the proper form."""
    try:
        spans = list(_reserved_spans(envelope))
    except ValueError, RecursionError:  # The transport has not written this value.
        return findings
    return [
        finding
        for finding in findings
        if not any(start <= finding.start and finding.end <= end for start, end in spans)
    ]


def _reserved_spans(envelope: bytes) -> Iterator[Span]:
    members = json.loads(envelope)
    for path, form in CELERY_MEMBERS.items():
        keys = path.split(".")
        value = _member_at(members, keys)
        text = json.dumps(value, separators=(",", ":")).encode()
        if value is None or form.fullmatch(text.strip(b'"')):
            member = b'"%s":%s' % (keys[-1].encode(), text)
            if (start := envelope.find(member)) >= 0:
                yield start, start + len(member)


def _member_at(value: Any, keys: list[str]) -> Any:
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value
