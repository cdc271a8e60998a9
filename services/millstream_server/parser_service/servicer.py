"""The public ``ParserService``."""

from collections.abc import Iterable
from typing import Any

from millstream.v1 import parser_service_pb2 as pb
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord
from millstream_server.catalog.items import Action
from millstream_server.catalog.limits import PARSER_TOPICS_MAX, PARSERS_MAX
from millstream_server.catalog.names import printable_name
from millstream_server.catalog.store import CatalogStore, CatalogTransaction
from millstream_server.catalog.topic_items import TopicItems
from millstream_server.cluster.topic_scope import names_topic
from millstream_server.logs.parsers.topic_parsers import decode_rule, records_for
from millstream_server.parser_service.trials import Trials
from millstream_server.parser_service.validation import record_of
from millstream_server.policies.serving.parser_changes import PolicyChecks
from millstream_server.policies.serving.parser_effects import ParserChange
from millstream_server.policies.serving.previews import PolicyPreviews
from millstream_server.runtime.rpc.access import ANY_TOPIC, Operation, Resource, always, topics
from millstream_server.runtime.rpc.account import REQUESTS, SEARCH_TIME
from millstream_server.runtime.rpc.audit import Audit, Names, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows

_REQUEST_BYTES_MAX = 2 * 1024 * 1024


class _Parsers(TopicItems[pb.Parser, ParserRecord]):
    noun = "parser"
    collection = "parsers"
    items_max = PARSERS_MAX

    def _record_of(self, definition: pb.Parser) -> ParserRecord:
        return record_of(definition)

    def _definition_of(self, record: ParserRecord) -> pb.Parser:
        return record.parser

    def _put(self, wanted: ParserRecord, old: ParserRecord | None) -> bool:
        # The stored rule stays even if this release compiles the definition differently, so that
        # an unchanged file never changes what the policies match.
        if old and old.parser == wanted.parser:
            return False
        wanted.updated_by = self.permissions.principal
        wanted.updated_ms = self.transaction.now_ms
        self.transaction.change.parsers.append(wanted)
        return True


class ParserServicer:
    """Stores parsers in the catalog."""

    def __init__(self, store: CatalogStore, trials: Trials, previews: PolicyPreviews) -> None:
        self._store = store
        self._trials = trials
        self._policies = PolicyChecks(store, trials.newest_lines, previews)

    async def apply(
        self, request: pb.ApplyParsersRequest, caller: Caller
    ) -> pb.ApplyParsersResponse:
        """Create and replace parsers atomically."""
        records = await _Parsers(await self._store.read(caller), "ApplyParsers").compile(
            request.parsers
        )

        async def plan(transaction: CatalogTransaction) -> tuple[dict[str, Action], ParserChange]:
            parsers = _Parsers(transaction, "ApplyParsers")
            actions = await parsers.apply(
                records, request.revisions, create_only=request.create_only
            )
            return actions, self._authorized(transaction, "ApplyParsers")

        is_preview = request.validate_only
        actions, planned = await self._store.change(plan, caller, validate_only=is_preview)
        return pb.ApplyParsersResponse(
            created=Action.CREATED.names_in(actions),
            updated=Action.UPDATED.names_in(actions),
            policy_effects=await self._policies.effects(planned, caller) if is_preview else [],
        )

    async def delete(
        self, request: pb.DeleteParserRequest, caller: Caller
    ) -> pb.DeleteParserResponse:
        """Delete a parser."""

        async def plan(transaction: CatalogTransaction) -> ParserChange:
            _Parsers(transaction, "DeleteParser").delete(request.name, request.revision)
            return self._authorized(transaction, "DeleteParser")

        planned = await self._store.change(plan, caller, validate_only=request.validate_only)
        effects = await self._policies.effects(planned, caller) if request.validate_only else []
        return pb.DeleteParserResponse(policy_effects=effects)

    async def list_parsers(
        self, request: pb.ListParsersRequest, caller: Caller
    ) -> pb.ListParsersResponse:
        """Return the visible parsers, without the topics that the caller may not describe."""
        parsers = _Parsers(await self._store.read(caller), "ListParsers", request.topic)
        names = None
        if request.topic:
            check_topic_name(request.topic)
            records = records_for(parsers.image, request.topic, self._store.log_topics)
            names = [record.parser.name for record in records]
        response = pb.ListParsersResponse()
        async for record in parsers.listed(names):
            fields = [field for _, field in decode_rule(record.rule).groups]
            stored = response.parsers.add(
                parser=record.parser,
                updated_by=record.updated_by,
                updated_ms=record.updated_ms,
                editable=parsers.permissions.may_change(record.parser),
                fields=list(dict.fromkeys(fields)),
                rule=record.rule.decode(),
                revision=parsers.revision(record.parser.name),
            )
            stored.parser.topics[:] = parsers.permissions.visible_entries(record.parser)
        return response

    async def test(self, request: pb.TestParserRequest, caller: Caller) -> pb.TestParserResponse:
        """Try a definition on stored lines, or on the lines of the request."""
        record = record_of(request.parser)
        await self._store.newest_image()
        if request.lines:
            return await self._trials.on_given_lines(record, request.lines, caller)
        return await self._trials.on_stored_lines(record, request.since, request.until, caller)

    def _authorized(self, transaction: CatalogTransaction, method: str) -> ParserChange:
        """Return the parsers before and after a change, after checking its effect on policies."""
        catalog = transaction.image.catalog
        planned = ParserChange(catalog.parsers, catalog.changed(transaction.change).parsers)
        self._policies.authorize(transaction.image, planned, transaction.caller, method)
        return planned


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
