"""Finds the policies that a change of parsers can affect, and measures the effect on stored lines.

Stored lines have already passed the policies. A mask would therefore change none of them, with or
without the parser, so its replacements are first turned back into values. Dropped lines cannot be
restored, so a drop or a sample is also reported if it merely reads a field of a changed parser.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from operator import gt
from typing import NamedTuple

from millstream.v1.parser_service_pb2 import PolicyEffect
from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.image import Image
from millstream_protocol.v1.metadata_command_pb2 import ParserRecord, PolicyRecord
from millstream_server.logs.masking.replacements import REPLACEMENT_PREFIX
from millstream_server.logs.parsers.topic_parsers import decode_rule
from millstream_server.policies.definitions import condition_of, topic_rules
from millstream_server.policies.records import PlainRecord
from millstream_server.policies.serving.previews import PolicyPreviews
from millstream_server.policies.topics import removes_lines
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.log_topics import LogTopics, selects
from millstream_server.search.language.needs import needs_of
from millstream_server.search.language.parser import has_derived_fields, parse_query

# Takes the place of ``REPLACEMENT_PREFIX`` in stored lines.
_FORMER_VALUE = "former-"


class ParserChange(NamedTuple):
    """The parsers of a cluster before and after a change, by their names."""

    before: Mapping[str, ParserRecord]
    after: Mapping[str, ParserRecord]

    @property
    def changed(self) -> list[ParserRecord]:
        """The old and the new definitions of the parsers that are created, replaced or deleted."""
        old = [one for name, one in self.before.items() if self.after.get(name) != one]
        new = [one for name, one in self.after.items() if self.before.get(name) != one]
        return old + new


def dependent_policies(
    image: Image, parsers: Iterable[ParserRecord], log_topics: LogTopics
) -> list[PolicyRecord]:
    """Return the policies whose result some parsers can change, also on future topics."""
    entries = {entry for record in parsers for entry in record.parser.topics}
    return [
        record
        for _, record in sorted(image.catalog.policies.items())
        if _reads_fields(record.policy) and log_topics.may_overlap(entries, record.policy.topics)
    ]


def _reads_fields(policy: Policy) -> bool:
    """A parser replaces the built-in format of a line, so it can add or remove any field. A sample
    reads the trace ID."""
    if policy.HasField("sample") or policy.mask.fields:
        return True
    term = parse_query(policy.where)
    if term is None:
        return False
    names_secret_field = "secret_field" in policy.where
    return any(term.conditions()) or has_derived_fields(condition_of(policy)) or names_secret_field


class ParserEffects:
    """Tries the policies with the parsers before and after one change."""

    def __init__(
        self, previews: PolicyPreviews, change: ParserChange, log_topics: LogTopics, caller: Caller
    ) -> None:
        self._previews = previews
        self._change = change
        self._log_topics = log_topics
        self._caller = caller

    async def on_policy(
        self, record: PolicyRecord, lines_by_topic: Mapping[str, Sequence[PlainRecord]]
    ) -> PolicyEffect | None:
        """Return the effect, or None if the lines show that there is none. Raises ServiceError."""
        policy = record.policy
        effect = PolicyEffect(policy=policy.name)
        for topic, lines in lines_by_topic.items():
            if not selects(tuple(policy.topics), topic, self._log_topics):
                continue
            before = await self._impacts(record, topic, lines, self._change.before)
            after = await self._impacts(record, topic, lines, self._change.after)
            effect.tested_lines += len(lines)
            effect.added_lines += sum(map(gt, after, before))
            effect.removed_lines += sum(map(gt, before, after))
        is_unknown = not effect.tested_lines or self._may_stop_removing(policy)
        return effect if is_unknown or effect.added_lines or effect.removed_lines else None

    async def _impacts(
        self,
        record: PolicyRecord,
        topic: str,
        lines: Sequence[PlainRecord],
        parsers: Mapping[str, ParserRecord],
    ) -> list[int]:
        """Return for each line whether the policy removes it, or how many values it masks."""
        own_parsers = [
            decode_rule(parser.rule)
            for _, parser in sorted(parsers.items())
            if selects(tuple(parser.parser.topics), topic, self._log_topics)
        ]
        policy = record.policy
        if removes_lines(policy):
            rules = topic_rules(topic, [record], own_parsers, self._log_topics)
            stored = await self._previews.lines.rewritten(rules, lines, self._caller)
            return [int(line is None) for line in stored]
        tried = deepcopy(record)
        if not policy.mask.fields:  # Only the condition depends on parsers.
            tried.policy.mask.regexes.append(re.escape(_FORMER_VALUE + policy.name))
        rules = topic_rules(topic, [tried], own_parsers, self._log_topics)
        restored = [_with_former_values(line, policy.name) for line in lines]
        stored = await self._previews.lines.rewritten(rules, restored, self._caller)
        return [(line.value or b"").count(REPLACEMENT_PREFIX) if line else 0 for line in stored]

    def _may_stop_removing(self, policy: Policy) -> bool:
        """True if a drop or a sample reads a field of a parser that is replaced or deleted."""
        if not removes_lines(policy):
            return False
        old = [
            parser
            for name, parser in self._change.before.items()
            if self._change.after.get(name) != parser
            and self._log_topics.may_overlap(parser.parser.topics, policy.topics)
        ]
        fields = {name for parser in old for _, name in decode_rule(parser.rule).groups}
        return any(need.is_supplied_by(fields) for need in needs_of(parse_query(policy.where), ()))


def _with_former_values(line: PlainRecord, policy_name: str) -> PlainRecord:
    name = policy_name.encode()
    value = (line.value or b"").replace(REPLACEMENT_PREFIX + name, _FORMER_VALUE.encode() + name)
    return line._replace(value=value)
