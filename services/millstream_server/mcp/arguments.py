"""The arguments of the tools, from which their JSON schemas are derived. No I/O.

An assistant pays for the schemas in every conversation, so the descriptions are short.
"""

from collections.abc import Mapping
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from millstream_server.runtime.text.topic_patterns import LOG_TOPICS

WHOLE_RETENTION = "all"

Query = Annotated[str, Meta(description="Filter; syntax in the search tool")]
Since = Annotated[str, Meta(description=f"Age (30m, 7d), ISO time, or {WHOLE_RETENTION}")]
Topics = Annotated[str, Meta(description="Names or globs, comma-separated")]
Skip = Annotated[int, Meta(ge=0, le=1_000_000)]
Limit = Annotated[int, Meta(ge=1, le=200)]


class Arguments(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """The arguments of any tool."""


class Scope(Arguments, kw_only=True):
    """The topics and the time range of a search."""

    since: Since = "1h"
    until: Annotated[str, Meta(description="Default: now")] = ""
    topics: Topics = LOG_TOPICS


class Selection(Scope, kw_only=True):
    """The lines that a tool summarizes or returns."""

    query: Query = ""


class ListArguments(Selection, kw_only=True):
    """The arguments of ``list_services`` and ``list_fields``."""

    limit: Limit = 30
    skip: Skip = 0


class TopicArguments(Arguments, kw_only=True):
    """The arguments of ``list_topics``."""

    skip: Skip = 0


class SearchArguments(Selection, kw_only=True):
    """The arguments of ``search``."""

    fields: Annotated[str, Meta(description="Show only these other fields, comma-separated")] = ""
    oldest_first: bool = False
    limit: Limit = 10
    skip: Skip = 0


class CountArguments(Selection, kw_only=True):
    """The arguments of ``count``."""

    by: Annotated[str, Meta(description="Up to 4 fields, comma-separated")] = ""
    every: Annotated[str, Meta(description="Length of a time bucket")] = ""
    time_zone: Annotated[str, Meta(description="Of the buckets, such as Asia/Tokyo")] = ""
    stats: Annotated[str, Meta(description="Comma-separated")] = ""
    top_by: Annotated[
        str, Meta(description="Ranks the groups. Default: the first of stats, or count")
    ] = ""
    limit: Limit = 10
    skip: Skip = 0


class PatternArguments(Selection, kw_only=True):
    """The arguments of ``patterns``."""

    since: Annotated[str, Meta(description="Default: 1h, or 1d with new_since")] = ""
    new_since: str = ""
    problems: bool = False
    limit: Limit = 15


class RequestArguments(Scope, kw_only=True):
    """The arguments of ``follow_request``."""

    id: Annotated[str, Meta(min_length=1, max_length=200)]
    since: Since = WHOLE_RETENTION
    topics: Topics = "*"
    limit: Limit = 30
    skip: Skip = 0


class LineArguments(Arguments, kw_only=True):
    """The arguments of ``read_line``."""

    ref: str
    start: Annotated[int, Meta(ge=0, description="The first character")] = 0


def schema_of(kind: type[Arguments]) -> dict[str, Any]:
    """Return the JSON schema of a tool's arguments, without references and empty parts."""
    schema: dict[str, Any] = msgspec.json.schema(kind)["$defs"][kind.__name__]
    del schema["title"], schema["description"]
    if not schema["required"]:
        del schema["required"]
    # No conversation pages that far, and an error would name the limit.
    schema["properties"].get("skip", {}).pop("maximum", None)
    for parameter in schema["properties"].values():
        if not parameter.get("default"):
            parameter.pop("default", None)
    return schema


def parse_arguments[A: Arguments](given: Mapping[str, Any], kind: type[A]) -> A:
    """Validate a call's arguments. Models often write null or "" for an argument that they omit,
    and numbers as text, so these are accepted. Raises ``msgspec.ValidationError``."""
    present = {name: value for name, value in given.items() if value not in (None, "")}
    return msgspec.convert(present, kind, strict=False)
