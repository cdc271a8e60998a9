r"""Finds the parsers that a mask would break.

Parsers read stored lines, so they see the replacements. ``(?P<client>[\d.]+) (?P<level>\w)`` no
longer matches once the address is masked, and the line loses its level too.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from copy import deepcopy
from functools import partial

from msgspec.structs import replace

from millstream.v1.policy_service_pb2 import PolicyTopicCounts
from millstream.v1.search_service_pb2 import SearchRequest
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord, PolicyRecord
from millstream_server.catalog.names import invalid
from millstream_server.catalog.store import CatalogStore
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.cluster.topic_scope import ENTRIES_MAX
from millstream_server.logs.parsers.topic_parsers import decode_rule, rules_for
from millstream_server.policies.definitions import topic_rules
from millstream_server.policies.mask_checks.messages import Comparison
from millstream_server.policies.mask_checks.parser_lines import parser_query
from millstream_server.policies.mask_checks.preview_lines import PreviewLines
from millstream_server.policies.mask_checks.warnings import MASK_NOT_CHECKED, MASK_WOULD_BREAK
from millstream_server.policies.records import PlainRecord
from millstream_server.policies.rewriting.messages import TopicRules
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.runtime.text.log_topics import selects

_COMPARED_LINES_MAX = 500
_CHECKS_S = 15
_NO_LINES = "they match no searched line; `millstream policy test --file` takes sample lines"

#: Returns the fields of one parser that the mask would break. Raises ServiceError if it cannot.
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
        # The names of the parsers whose stored lines were compared before and after the mask.
        self._compared: set[str] = set()

    async def on_stored_lines(
        self, masked: SearchRequest, counts: Sequence[PolicyTopicCounts]
    ) -> list[str]:
        """``masked`` finds the lines that the mask would change, and ``counts`` has the topics with
        any lines in its time range."""
        unfiltered = deepcopy(masked)
        unfiltered.query = ""
        comparisons: list[tuple[str, _Check]] = []
        searches: list[tuple[str, _Check]] = []
        for name, parser in self._visible_parsers():
            entries = tuple(parser.parser.topics)
            own = [each for each in counts if selects(entries, each.topic, self._log_topics)]
            if topics := [each.topic for each in own if each.selected_lines]:
                comparisons.append((name, partial(self._check_stored, parser, masked, topics)))
            topics = [each.topic for each in own]
            searches.append((name, partial(self._check_has_lines, parser, unfiltered, topics)))
            await asyncio.sleep(0)
        # A search that finds nothing reads every line, and must not use up the comparisons' time.
        return await self._warnings(comparisons + searches)

    async def on_given_lines(self, records: Sequence[PlainRecord]) -> list[str]:
        """The lines may belong to any topic of the policy, which need not exist."""
        return await self._warnings(
            [
                (name, partial(self._check_given, parser, records))
                for name, parser in self._visible_parsers()
            ]
        )

    def _visible_parsers(self) -> Iterator[tuple[str, ParserRecord]]:
        """Yield the parsers that may share a topic with the mask, sorted by name."""
        for name, parser in sorted(self._parsers.items()):
            entries = self._permissions.visible_entries(parser.parser)
            if self._log_topics.may_overlap(entries, self._record.policy.topics):
                yield name, parser

    async def _warnings(self, checks: Sequence[tuple[str, _Check]]) -> list[str]:
        """A check that fails is a warning too, because the rest of the preview is valid."""
        warnings = []
        reasons: dict[str, str] = {}
        pending = deque(checks)
        try:
            async with asyncio.timeout(_CHECKS_S):
                while pending:
                    name, check = pending[0]
                    try:
                        if name not in reasons and (fields := await check()):
                            warnings.append(self._broken_warning(name, fields))
                    except ServiceError as error:
                        reasons[name] = error.message
                    pending.popleft()
        except TimeoutError:
            for name in {name for name, _ in pending} - self._compared:
                reasons.setdefault(name, f"the checks took more than {_CHECKS_S} seconds")
        unchecked = defaultdict(list)
        for name, reason in sorted(reasons.items()):
            unchecked[reason].append(name)
        return warnings + [
            f"{MASK_NOT_CHECKED}: {listed_as_code(names)} ({reason})."
            for reason, names in unchecked.items()
        ]

    def _broken_warning(self, parser_name: str, fields: set[str]) -> str:
        return (
            f"{MASK_WOULD_BREAK} {as_code(parser_name)}, so masked lines would lose these "
            f"fields: {listed_as_code(sorted(fields))}. Mask less, or change the parser to accept "
            f"text such as MASKED-{self._record.policy.name} in place of a value."
        )

    async def _lines_of(
        self, parser: ParserRecord, search: SearchRequest, topics: Sequence[str], limit: int
    ) -> list[tuple[str, PlainRecord]]:
        """Return the newest hits of a search that are lines of a parser, each with its topic."""
        if not topics:
            return []
        request = deepcopy(search)
        if len(topics) <= ENTRIES_MAX:
            request.topics[:] = topics
        request.query += f" {parser_query(parser, self._parsers.values())}"
        return await self._lines.newest(request, limit, self._caller)

    async def _check_stored(
        self, parser: ParserRecord, masked: SearchRequest, topics: Sequence[str]
    ) -> set[str]:
        by_topic = defaultdict(list)
        for topic, record in await self._lines_of(parser, masked, topics, _COMPARED_LINES_MAX):
            by_topic[topic].append(record)
        fields = set()
        for topic, records in by_topic.items():
            parsers = rules_for(self._image, topic, self._log_topics)
            rules = topic_rules(topic, [self._record], parsers, self._log_topics)
            fields |= await self._broken_fields(parser, rules, records)
        if by_topic:
            self._compared.add(parser.parser.name)
        return fields

    async def _check_has_lines(
        self, parser: ParserRecord, unfiltered: SearchRequest, topics: Sequence[str]
    ) -> set[str]:
        """A mask that changes none of a parser's lines is harmless only if there are some."""
        is_compared = parser.parser.name in self._compared
        if not (is_compared or await self._lines_of(parser, unfiltered, topics, 1)):
            raise invalid(_NO_LINES)
        return set()

    async def _check_given(self, parser: ParserRecord, records: Sequence[PlainRecord]) -> set[str]:
        """The lines lack the headers that a condition may test, so it is also assumed to hold."""
        rule = decode_rule(parser.rule)
        fields = set()
        for tried in {rule, replace(rule, alternatives=((),))}:
            rules = topic_rules("", [self._record], [tried], self._log_topics)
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
