"""The public ``ParserService``."""

import asyncio
from collections.abc import Iterable, Sequence
from typing import Any

from millstream.v1 import parser_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import check_parsers_allowed
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog, ParserRecord
from millstream_server.catalog.limits import PARSER_TOPICS_MAX, PARSERS_MAX
from millstream_server.catalog.names import check_name, invalid, printable_name
from millstream_server.catalog.store import CatalogStore
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.cluster.topic_parsers import decode_rule, records_for
from millstream_server.parsers.policy_checks import PolicyChecks
from millstream_server.parsers.trials import Trials
from millstream_server.parsers.validation import check_supported, record_of
from millstream_server.policies.parser_effects import ParserChange
from millstream_server.policies.previews import PolicyPreviews
from millstream_server.runtime.rpc.access import ANY_TOPIC, Operation, Resource, always, topics
from millstream_server.runtime.rpc.account import REQUESTS, SEARCH_TIME
from millstream_server.runtime.rpc.audit import Audit, Names, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.search.gather.scope import names_topic

_REQUEST_BYTES_MAX = 2 * 1024 * 1024


class ParserServicer:
    """Stores parsers in the catalog."""

    def __init__(
        self, store: CatalogStore, trials: Trials, previews: PolicyPreviews, clock: Clock
    ) -> None:
        self._store = store
        self._trials = trials
        self._policies = PolicyChecks(store, trials, previews)
        self._clock = clock

    async def apply(
        self, request: pb.ApplyParsersRequest, caller: Caller
    ) -> pb.ApplyParsersResponse:
        """Create and replace parsers atomically."""
        records = await self._compile(request.parsers, caller)

        async def plan(
            image: Image, change: ChangeCatalog
        ) -> tuple[pb.ApplyParsersResponse, ParserChange]:
            check_parsers_allowed(image.metadata_version)
            permissions = TopicItemPermissions(self._store, caller)
            response = pb.ApplyParsersResponse()
            for record in records:
                name = record.parser.name
                old = image.catalog.parsers.get(name)
                if old is None:
                    response.created.append(name)
                elif request.create_only:
                    raise ServiceError(
                        Reason.RESOURCE_ALREADY_EXISTS, f"the parser {name} already exists"
                    )
                elif (old.parser, old.rule) == (record.parser, record.rule):
                    continue
                else:
                    permissions.check_change(old.parser, "ApplyParsers", is_stored=True)
                    response.updated.append(name)
                check_supported(record, image.metadata_version)
                record.updated_by = permissions.principal
                record.updated_ms = self._clock.wall_ms()
                change.parsers.append(record)
            return response, self._authorized(image, change, caller, "ApplyParsers")

        is_preview = request.validate_only
        response, planned = await self._store.change(plan, caller, validate_only=is_preview)
        if is_preview:
            response.policy_effects.extend(await self._policies.effects(planned, caller))
        return response

    async def delete(
        self, request: pb.DeleteParserRequest, caller: Caller
    ) -> pb.DeleteParserResponse:
        """Delete a parser."""

        async def plan(image: Image, change: ChangeCatalog) -> ParserChange:
            check_parsers_allowed(image.metadata_version)
            permissions = TopicItemPermissions(self._store, caller)
            old = image.catalog.parsers.get(request.name)
            if old is None or not permissions.visible_entries(old.parser):
                raise ServiceError(
                    Reason.UNKNOWN_RESOURCE, f"there is no parser {printable_name(request.name)}"
                )
            permissions.check_change(old.parser, "DeleteParser", is_stored=True)
            change.removed_parsers.append(request.name)
            return self._authorized(image, change, caller, "DeleteParser")

        planned = await self._store.change(plan, caller, validate_only=request.validate_only)
        effects = await self._policies.effects(planned, caller) if request.validate_only else []
        return pb.DeleteParserResponse(policy_effects=effects)

    async def list_parsers(
        self, request: pb.ListParsersRequest, caller: Caller
    ) -> pb.ListParsersResponse:
        """Return the visible parsers, without the topics that the caller may not describe."""
        image = await self._store.newest_image()
        if request.topic:
            check_topic_name(request.topic)
            records = records_for(image, request.topic, self._store.log_topics)
        else:
            records = [record for _, record in sorted(image.catalog.parsers.items())]
        permissions = TopicItemPermissions(self._store, caller, request.topic)
        response = pb.ListParsersResponse()
        for record in records:
            if entries := permissions.visible_entries(record.parser):
                fields = [field for _, field in decode_rule(record.rule).groups]
                stored = response.parsers.add(
                    parser=record.parser,
                    updated_by=record.updated_by,
                    updated_ms=record.updated_ms,
                    editable=permissions.may_change(record.parser),
                    fields=list(dict.fromkeys(fields)),
                    rule=record.rule.decode(),
                )
                stored.parser.topics[:] = entries
            await asyncio.sleep(0)  # each pattern may be matched with all topics
        return response

    async def test(self, request: pb.TestParserRequest, caller: Caller) -> pb.TestParserResponse:
        """Try a definition on stored lines, or on the lines of the request."""
        record = record_of(request.parser)
        await self._store.newest_image()
        if request.lines:
            return await self._trials.on_given_lines(record, request.lines, caller)
        return await self._trials.on_stored_lines(record, request.since, request.until, caller)

    def _authorized(
        self, image: Image, change: ChangeCatalog, caller: Caller, action: str
    ) -> ParserChange:
        """Return the parsers before and after a change, after checking its effect on policies."""
        before = image.catalog.parsers
        after = {name: one for name, one in before.items() if name not in change.removed_parsers}
        after.update((record.parser.name, record) for record in change.parsers)
        planned = ParserChange(before, after)
        self._policies.authorize(image, planned, caller, action)
        return planned

    async def _compile(self, parsers: Sequence[pb.Parser], caller: Caller) -> list[ParserRecord]:
        """Check and compile the definitions of a request, and authorize their topics."""
        if len(parsers) > PARSERS_MAX:
            raise invalid(f"a cluster can have at most {PARSERS_MAX} parsers")
        await self._store.newest_image()  # An ACL may have just been created through another node.
        permissions = TopicItemPermissions(self._store, caller)
        records: dict[str, ParserRecord] = {}
        for parser in parsers:
            check_name("parser", parser.name)
            if parser.name in records:
                raise invalid(f"the parser {parser.name} is declared more than once")
            try:
                record = record_of(parser)
            except ServiceError as error:
                raise invalid(f"parser {parser.name}: {error.message}") from None
            permissions.check_change(record.parser, "ApplyParsers", is_stored=False)
            records[parser.name] = record
            await asyncio.sleep(0)
        caller.add_to_audit({"topics": listed(_entries(records.values()))})
        return list(records.values())


def _entries(records: Iterable[ParserRecord]) -> list[str]:
    return sorted({entry for record in records for entry in record.parser.topics})


def _selected(parsers: Iterable[pb.Parser]) -> list[Resource]:
    entries = (entry for parser in parsers for entry in parser.topics[:PARSER_TOPICS_MAX])
    return [*topics(entry for entry in entries if names_topic(entry)), ANY_TOPIC]


def _applied_names(request: pb.ApplyParsersRequest, names: Names) -> dict[str, Any]:
    return {"parsers": listed(printable_name(parser.name) for parser in request.parsers)}


PARSER_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["ParserService"],
    MethodRow(
        "ApplyParsers",
        ParserServicer.apply,
        Operation.ALTER,
        lambda request: _selected(request.parsers[:PARSERS_MAX]),
        Audit(details=_applied_names),
        request_bytes_max=_REQUEST_BYTES_MAX,
    ),
    MethodRow(
        "DeleteParser",
        ParserServicer.delete,
        Operation.ALTER,
        always(ANY_TOPIC),
        Audit(details=lambda request, _: {"parser": printable_name(request.name)}),
    ),
    MethodRow(
        "ListParsers",
        ParserServicer.list_parsers,
        Operation.DESCRIBE,
        lambda request: topics([request.topic]) if request.topic else [ANY_TOPIC],
    ),
    MethodRow(
        "TestParser",
        ParserServicer.test,
        Operation.READ,
        lambda request: _selected([] if request.lines else [request.parser]),
        quotas=(REQUESTS, SEARCH_TIME),
        request_bytes_max=_REQUEST_BYTES_MAX,
    ),
)
