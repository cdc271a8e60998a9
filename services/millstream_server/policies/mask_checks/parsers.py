r"""Finds the parsers that a mask would break.

Parsers read stored lines, so they see the replacements. ``(?P<client>[\d.]+) (?P<level>\w)`` no
longer matches once the address is masked, and the line loses its level too.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from copy import deepcopy
from functools import partial

from msgspec.structs import replace

from millstream.v1.search_service_pb2 import SearchRequest
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord, PolicyRecord
from millstream_server.catalog.store import CatalogStore
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.cluster.topic_parsers import decode_rule, rules_for, selects
from millstream_server.policies.definitions import topic_rules
from millstream_server.policies.mask_checks.messages import Comparison
from millstream_server.policies.mask_checks.parser_lines import parser_query
from millstream_server.policies.mask_checks.preview_lines import PreviewLines
from millstream_server.policies.mask_checks.warnings import MASK_NOT_CHECKED, MASK_WOULD_BREAK
from millstream_server.policies.records import PlainRecord
from millstream_server.policies.rewriting.messages import TopicRules
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.gather.scope import ENTRIES_MAX

_COMPARED_LINES_MAX = 500
_CHECKS_S = 15

#: Returns the fields of one parser that the mask would break.
_Check = Callable[[], Awaitable[set[str]]]


class ParserChecks:
    """Tries one mask on the lines of each parser. The methods return warnings."""

    def __init__(
        self, record: PolicyRecord, store: CatalogStore, lines: PreviewLines, caller: Caller
    ) -> None:
        self._record = record
        self._image = store.authorizer.plane.image
        self._parsers = self._image.catalog.parsers
        self._log_topics = store.log_topics
        self._permissions = TopicItemPermissions(store, caller)
        self._lines = lines
        self._caller = caller

    async def on_stored_lines(self, masked: SearchRequest, topics: Sequence[str]) -> list[str]:
        """``masked`` finds the lines that the mask would change, which are in these topics."""
        checks: dict[str, _Check] = {}
        for name, parser in self._parsers.items():
            entries = tuple(parser.parser.topics)
            if own := [topic for topic in topics if selects(entries, topic, self._log_topics)]:
                checks[name] = partial(self._check_stored, parser, masked, own)
            await asyncio.sleep(0)
        return await self._warnings(checks)

    async def on_given_lines(self, records: Sequence[PlainRecord]) -> list[str]:
        """The lines may belong to any topic of the policy, which need not exist."""
        checks: dict[str, _Check] = {
            name: partial(self._check_given, parser, records)
            for name, parser in self._parsers.items()
            if self._log_topics.may_overlap(
                self._permissions.visible_entries(parser.parser), self._record.policy.topics
            )
        }
        return await self._warnings(checks)

    async def _warnings(self, checks: dict[str, _Check]) -> list[str]:
        """A check that fails is a warning too, because the rest of the preview is valid."""
        warnings = []
        unchecked = defaultdict(list)
        pending = sorted(checks)
        try:
            async with asyncio.timeout(_CHECKS_S):
                for name in sorted(checks):
                    try:
                        if fields := await checks[name]():
                            warnings.append(self._broken_warning(name, fields))
                    except ServiceError as error:
                        unchecked[error.message].append(name)
                    pending.remove(name)
        except TimeoutError:
            unchecked[f"the checks took more than {_CHECKS_S} seconds"] = pending
        return warnings + [
            f"{MASK_NOT_CHECKED}: {', '.join(names)} ({reason})."
            for reason, names in unchecked.items()
        ]

    def _broken_warning(self, parser_name: str, fields: set[str]) -> str:
        return (
            f"{MASK_WOULD_BREAK} {parser_name}, so masked lines would lose these "
            f"fields: {', '.join(sorted(fields))}. Mask less, or change the parser to accept text "
            f"such as MASKED-{self._record.policy.name} in place of a value."
        )

    async def _check_stored(
        self, parser: ParserRecord, masked: SearchRequest, topics: Sequence[str]
    ) -> set[str]:
        request = deepcopy(masked)
        if len(topics) <= ENTRIES_MAX:
            request.topics[:] = topics
        request.query += f" {parser_query(parser, self._parsers.values())}"
        by_topic = defaultdict(list)
        for topic, record in await self._lines.newest(request, _COMPARED_LINES_MAX, self._caller):
            by_topic[topic].append(record)
        fields = set()
        for topic, records in by_topic.items():
            parsers = rules_for(self._image, topic, self._log_topics)
            rules = topic_rules(topic, [self._record], parsers)
            fields |= await self._broken_fields(parser, rules, records)
        return fields

    async def _check_given(self, parser: ParserRecord, records: Sequence[PlainRecord]) -> set[str]:
        """The lines lack the headers that a condition may test, so it is also assumed to hold."""
        rule = decode_rule(parser.rule)
        fields = set()
        for tried in {rule, replace(rule, alternatives=((),))}:
            rules = topic_rules("", [self._record], [tried])
            fields |= await self._broken_fields(parser, rules, records)
        return fields

    async def _broken_fields(
        self, parser: ParserRecord, rules: TopicRules, records: Sequence[PlainRecord]
    ) -> set[str]:
        stored = await self._lines.rewritten(rules, records, self._caller)
        pairs = zip(records, stored, strict=True)
        changed = [(before, after) for before, after in pairs if after and after != before]
        if not changed:
            return set()
        comparison = Comparison(rules.topic, rules.parsers, parser.parser.name, changed)
        return await self._lines.compared(comparison, self._caller)
