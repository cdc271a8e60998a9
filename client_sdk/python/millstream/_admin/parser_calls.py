"""The calls of ``ParserService``."""

from collections.abc import Iterable, Mapping

from millstream._admin.catalog_calls import (
    actions_by_name,
    call_for,
    known_revisions,
    lines_to_test,
)
from millstream._admin.operation import Operation
from millstream._admin.parsers import messages
from millstream._admin.parsers.types import Parser, ParserInfo, ParserTrial, PolicyEffect
from millstream._client.moments import Time, time_text
from millstream._errors import UnknownResourceError
from millstream.shared.rpc_method import method_of
from millstream.v1 import parser_service_pb2 as pb

_APPLY = method_of(pb.ApplyParsersRequest, pb.ApplyParsersResponse)
_LIST = method_of(pb.ListParsersRequest, pb.ListParsersResponse)
_TEST = method_of(pb.TestParserRequest, pb.TestParserResponse)
_PREVIEW_DELETION = method_of(pb.DeleteParserRequest, pb.DeleteParserResponse)
# A retry could fail because the first attempt has succeeded.
_APPLY_ONCE = method_of(pb.ApplyParsersRequest, pb.ApplyParsersResponse, idempotent=False)
_DELETE = method_of(pb.DeleteParserRequest, pb.DeleteParserResponse, idempotent=False)


async def apply_parsers(
    operation: Operation,
    parsers: Iterable[Parser],
    *,
    create_only: bool,
    validate_only: bool,
    revisions: Mapping[str, int] | None = None,
) -> dict[str, str]:
    """Create and replace parsers atomically, and return the outcome for each name."""
    definitions = list(map(messages.parser_message, parsers))
    revisions = known_revisions(revisions)
    response = await call_for(
        operation,
        _APPLY_ONCE if create_only or revisions else _APPLY,
        parsers=definitions,
        create_only=create_only,
        validate_only=validate_only,
        revisions=revisions,
    )
    names = (definition.name for definition in definitions)
    return actions_by_name(names, response.created, response.updated)


async def list_parsers(operation: Operation, topic: str) -> list[ParserInfo]:
    """Return the visible parsers of one topic or of all topics."""
    response = await call_for(operation, _LIST, topic=topic)
    return list(map(messages.info_of, response.parsers))


async def describe_parser(operation: Operation, name: str) -> ParserInfo:
    """Return a stored parser."""
    for info in await list_parsers(operation, ""):
        if info.name == name:
            return info
    raise UnknownResourceError(f"there is no parser {name}")


async def test_parser(
    operation: Operation,
    parser: Parser | str,
    since: Time | None,
    until: Time | None,
    lines: Iterable[str] | None,
) -> ParserTrial:
    """Try a definition, or the stored parser with this name."""
    lines = lines_to_test(lines)
    if isinstance(parser, str):
        parser = (await describe_parser(operation, parser)).parser
    response = await call_for(
        operation,
        _TEST,
        parser=messages.parser_message(parser),
        since=time_text("since", since),
        until=time_text("until", until),
        lines=lines,
    )
    return messages.trial_of(response)


async def preview_parsers(operation: Operation, parsers: Iterable[Parser]) -> list[PolicyEffect]:
    """Return the effect on policies of creating and replacing parsers."""
    definitions = list(map(messages.parser_message, parsers))
    response = await call_for(operation, _APPLY, parsers=definitions, validate_only=True)
    return list(map(messages.effect_of, response.policy_effects))


async def preview_parser_deletion(operation: Operation, name: str) -> list[PolicyEffect]:
    """Return the effect on policies of deleting a parser."""
    response = await call_for(operation, _PREVIEW_DELETION, name=name, validate_only=True)
    return list(map(messages.effect_of, response.policy_effects))


async def delete_parser(operation: Operation, name: str, revision: int) -> None:
    """Delete a parser."""
    await call_for(operation, _DELETE, name=name, revision=revision)
