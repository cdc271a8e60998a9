"""Shows what a policy would have done to stored lines.

Counting searches give the numbers, so a preview covers its whole time range. Another search
finds a few lines, to which a worker applies the policy.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import aclosing
from copy import deepcopy
from itertools import groupby
from operator import itemgetter
from typing import TYPE_CHECKING

from msgspec.structs import replace

from millstream.record.dead_letters import ORIGIN_HEADERS
from millstream.shared.wording import shortened
from millstream.v1 import policy_service_pb2 as pb
from millstream.v1 import search_service_pb2 as search_pb
from millstream_metadata.topics.search_mode import reads_events
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.catalog.names import invalid
from millstream_server.catalog.store import CatalogStore
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.cluster.topic_scope import ENTRIES_MAX, Scope, names_topic
from millstream_server.logs.parsers.topic_parsers import rules_for
from millstream_server.policies.binary_records import compacted_warning, preview_warning
from millstream_server.policies.compacted_topics import preview_warnings
from millstream_server.policies.definitions import (
    as_applied,
    condition_of,
    mentions_for,
    preview_query,
    query_of,
    topic_rules,
)
from millstream_server.policies.mask_checks.preview_lines import PreviewLines
from millstream_server.policies.records import PlainRecord
from millstream_server.policies.rewriting.messages import ERRORS_QUERY, TopicRules
from millstream_server.policies.risks import (
    definition_warnings,
    error_risk,
    letter_case_risks,
    risks_of,
    unmasking_risks,
)
from millstream_server.policies.topics import (
    compacted_topics_of,
    is_compacted,
    names_compacted,
    names_topic_of,
    removes_lines,
)
from millstream_server.policies.unconfirmed import new_record
from millstream_server.runtime.rpc.access import TOPIC, Operation
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.search.service import Searches

if TYPE_CHECKING:
    from millstream_server.policies.mask_checks.parsers import ParserChecks

GIVEN_LINES_MAX = 1000
_EXAMPLES_MAX = 5
# A sample keeps some of the lines that it selects, so more are fetched than shown.
_FETCHED_LINES_MAX = 50
# The affected lines that each search examines for binary parts, and the topics that get a search of
# their own.
_EXAMINED_LINES_MAX = 500
_EXAMINED_TOPICS_MAX = 20
_TEXT_LENGTH_MAX = 2000
# A shortened example begins this far before its first masked value.
_CONTEXT_LENGTH = 200
_DEAD_LETTERS_QUERY = " ".join(f"headers.{name}=*" for name in ORIGIN_HEADERS)


class PolicyPreviews:
    """The previews of one broker. Each counts as a search. The methods raise ServiceError."""

    def __init__(self, store: CatalogStore, searches: Searches, lines: PreviewLines) -> None:
        self.lines = lines
        self._store = store
        self._plane = store.authorizer.plane
        self._log_topics = store.log_topics
        self._searches = searches

    async def on_stored_lines(
        self, record: PolicyRecord, since: str, until: str, caller: Caller
    ) -> pb.TestPolicyResponse:
        """Count the lines that a policy would have affected, and show the newest."""
        policy = record.policy
        response = pb.TestPolicyResponse(query=query_of(policy))
        response.warnings.extend(self._definition_warnings(policy, caller))
        request = search_pb.SearchRequest(
            topics=self._searched_entries(policy, caller),
            query=_as_policy_reads(preview_query(policy), policy),
            since=since,
            until=until,
        )
        if request.topics:
            with self._searches.admitted():
                await self._add_counts(response, policy, request, caller)
                if any(counts.selected_lines for counts in response.topics):
                    await self._add_examples(response, record, request, caller)
                if not removes_lines(policy):
                    await self._add_binary_records(response, record, request, caller)
                    await self._add_parser_warnings(response, record, request, caller)
            response.warnings.extend(self._search_mode_warnings(policy, response.topics))
            if policy.mask.fields and response.tested_lines:
                await self._add_field_warnings(response, policy, request, caller)
        else:
            readable = " that you may read" if caller.access.enforced else ""
            response.warnings.append(
                f"No topic{readable} matches {listed_as_code(policy.topics)} yet."
            )
            if not removes_lines(policy):
                await self._add_parser_warnings(response, record, request, caller)
        response.risks.extend([*self._edit_risks(policy, caller), *risks_of(policy, response)])
        return response

    async def on_given_lines(
        self, record: PolicyRecord, texts: Sequence[str], caller: Caller
    ) -> pb.TestPolicyResponse:
        """Apply a policy to lines without headers, with the parsers of its first topic."""
        if len(texts) > GIVEN_LINES_MAX:
            raise invalid(f"lines: at most {GIVEN_LINES_MAX} lines can be tested")
        scope = Scope(record.policy.topics, self._log_topics, caller.access)
        names = [topic.name for topic in scope.topics(self._plane.image)]
        records = [PlainRecord(None, text.encode()) for text in texts]
        warnings = self._definition_warnings(record.policy, caller)
        with self._searches.admitted():
            topic = min(names, default="")
            rules = self._rules(record, topic)
            stored = await self.lines.rewritten(rules, records, caller)
            error_count = binary_count = 0
            if removes_lines(record.policy):
                dropped = [line for line, new in zip(records, stored, strict=True) if new is None]
                error_count = await self._error_count(dropped, topic, caller) if dropped else 0
            else:
                if binary_count := await self.lines.binary_count(rules, records, caller):
                    counts = {"": binary_count}
                    warnings.append(preview_warning(record.policy, counts, is_exact=True))
                warnings += await self._parser_checks(record, caller).on_given_lines(records)
        examples = _examples(record.policy, "", records, stored)
        risks = self._edit_risks(record.policy, caller)
        return pb.TestPolicyResponse(
            tested_lines=len(records),
            affected_lines=len(examples) + binary_count,
            binary_records=binary_count,
            examples=examples[:_EXAMPLES_MAX],
            query=query_of(record.policy),
            warnings=warnings,
            risks=[*risks, error_risk(error_count)] if error_count else risks,
        )

    def _edit_risks(self, policy: pb.Policy, caller: Caller) -> list[str]:
        image = self._plane.image
        old = image.catalog.policies.get(policy.name)
        if not old or not TopicItemPermissions(self._store, caller).visible_entries(old.policy):
            return []
        left_topics = sorted(
            topic.name
            for topic in image.topics.values()
            if names_topic_of(old.policy, topic, self._log_topics)
            and not names_topic_of(policy, topic, self._log_topics)
            and caller.access.permits(TOPIC, topic.name, Operation.DESCRIBE)
        )
        risks = list(unmasking_risks(policy, old.policy, left_topics))
        if image.schemas.schemas:  # A drop also reads any other event as a log line.
            risks += letter_case_risks(policy, old.policy)
        return risks

    def _definition_warnings(self, policy: pb.Policy, caller: Caller) -> list[str]:
        image = self._plane.image
        compacted = [
            name
            for name in compacted_topics_of(policy, image, self._log_topics)
            if caller.access.permits(TOPIC, name, Operation.DESCRIBE)
        ]
        return [*definition_warnings(policy), *preview_warnings(policy, compacted, image)]

    def _search_mode_warnings(
        self, policy: pb.Policy, counts: Iterable[pb.PolicyTopicCounts]
    ) -> Iterator[str]:
        """The counts come from searches, which read these topics only as events."""
        names = [each.topic for each in counts if self._reads_events(each.topic)]
        if names and (policy.where.strip() or policy.mask.fields):
            others = " and other topics" if len(names) > 1 else ""
            effect = "remove fewer" if removes_lines(policy) else "mask more"
            yield (
                f"Despite `search.mode=events` of {as_code(names[0])}{others}, the policy also "
                f"reads the records without a schema as log lines, so it may {effect} than are "
                "counted here. To see its exact effect on some of them, use --file."
            )

    def _reads_events(self, topic_name: str) -> bool:
        topic = self._plane.image.topic(topic_name)
        return topic is not None and reads_events(topic.configs)

    def _parser_checks(self, record: PolicyRecord, caller: Caller) -> "ParserChecks":
        # Loading the checks would delay the start of every broker.
        from millstream_server.policies.mask_checks.parsers import ParserChecks

        return ParserChecks(record, self._store, self.lines, caller)

    async def _add_field_warnings(
        self,
        response: pb.TestPolicyResponse,
        policy: pb.Policy,
        request: search_pb.SearchRequest,
        caller: Caller,
    ) -> None:
        from millstream_server.policies.mask_checks.fields import misspelled_fields

        response.warnings.extend(await misspelled_fields(policy, self._searches, request, caller))

    async def _add_parser_warnings(
        self,
        response: pb.TestPolicyResponse,
        record: PolicyRecord,
        request: search_pb.SearchRequest,
        caller: Caller,
    ) -> None:
        masked = deepcopy(request)  # The checks append terms, which bind more tightly than OR.
        masked.query = _as_policy_reads(f"({preview_query(record.policy)})", record.policy)
        checks = self._parser_checks(record, caller)
        response.warnings.extend(await checks.on_stored_lines(masked, response.topics))

    async def _error_count(self, records: Sequence[PlainRecord], topic: str, caller: Caller) -> int:
        """Count errors by dropping them in a worker, which also applies the topic's parsers."""
        policy = pb.Policy(name="errors", where=ERRORS_QUERY, drop=pb.DropAction())
        rules = self._rules(new_record(policy, b""), topic)
        rules = replace(rules, reads_events=False)  # The leaders count errors as log lines too.
        return (await self.lines.rewritten(rules, records, caller)).count(None)

    def _rules(self, record: PolicyRecord, topic_name: str) -> TopicRules:
        parsers = rules_for(self._plane.image, topic_name, self._log_topics) if topic_name else ()
        return topic_rules(
            topic_name,
            [as_applied(record, self._plane.image)],
            parsers,
            self._log_topics,
            reads_events=self._reads_events(topic_name),
            is_compacted=names_compacted(topic_name, self._plane.image),
        )

    def _searched_entries(self, policy: pb.Policy, caller: Caller) -> list[str]:
        """A search rejects an entry without a topic, but a policy may precede its topics. For a
        drop or a sample, an entry that includes a compacted topic is replaced with its others."""
        entries = []
        for entry in policy.topics:
            topics = Scope([entry], self._log_topics, caller.access).topics(self._plane.image)
            kept = [one for one in topics if not (removes_lines(policy) and is_compacted(one))]
            if names_topic(entry) or len(kept) < len(topics):
                entries += [topic.name for topic in kept]
            elif topics:
                entries.append(entry)
        return entries[:ENTRIES_MAX]

    async def _add_counts(
        self,
        response: pb.TestPolicyResponse,
        policy: pb.Policy,
        request: search_pb.SearchRequest,
        caller: Caller,
    ) -> None:
        tested, tested_progress = await self._lines_by_topic(request, "", caller)
        selected, progress = await self._lines_by_topic(request, request.query, caller)
        failures = list(tested_progress.failures or progress.failures)

        async def selected_with(terms: str) -> Counter[str]:
            query = f"({condition_of(policy)}) {terms}" if policy.where.strip() else terms
            query = _as_policy_reads(query, policy)
            lines, own_progress = await self._lines_by_topic(request, query, caller)
            failures[:] = failures or own_progress.failures
            return lines

        errors: Counter[str] = Counter()
        if selected and removes_lines(policy):
            errors = await selected_with(ERRORS_QUERY)
            # A negated term in the first query would omit all pieces of long lines.
            if dead_letters := await selected_with(_DEAD_LETTERS_QUERY):
                selected -= dead_letters
                errors -= await selected_with(f"{ERRORS_QUERY} {_DEAD_LETTERS_QUERY}")
        # Lines may have arrived between the searches.
        selected |= errors
        tested |= selected
        for topic in sorted(tested):
            response.topics.add(
                topic=topic,
                tested_lines=tested[topic],
                selected_lines=selected[topic],
                selected_error_lines=errors[topic],
            )
        response.tested_lines = tested.total()
        response.affected_lines = round(selected.total() * (1 - policy.sample.kept_share))
        response.warnings.extend(progress.warnings)
        response.failures.extend(failures)

    async def _lines_by_topic(
        self, request: search_pb.SearchRequest, query: str, caller: Caller
    ) -> tuple[Counter[str], search_pb.SearchProgress]:
        counting = search_pb.SearchRequest(count=search_pb.SearchCounting(fields=["@topic"]))
        counting.MergeFrom(request)
        counting.query = query
        lines: Counter[str] = Counter()
        progress = search_pb.SearchProgress()
        async with aclosing(self._searches.run(counting, caller)) as responses:
            async for response in responses:
                for group in response.counts:
                    lines[group.values[0]] += group.count
                progress = response.progress
        return lines, progress

    async def _add_examples(
        self,
        response: pb.TestPolicyResponse,
        record: PolicyRecord,
        request: search_pb.SearchRequest,
        caller: Caller,
    ) -> None:
        newest = await self.lines.newest(request, _FETCHED_LINES_MAX, caller)
        for topic, lines in groupby(newest, itemgetter(0)):
            records = [line for _, line in lines]
            stored = await self.lines.rewritten(self._rules(record, topic), records, caller)
            sent = list(filter(None, await self.lines.decoded(records, caller)))
            stored = await self.lines.decoded(stored, caller)
            response.examples.extend(_examples(record.policy, topic, sent, stored))
        del response.examples[_EXAMPLES_MAX:]

    async def _add_binary_records(
        self,
        response: pb.TestPolicyResponse,
        record: PolicyRecord,
        request: search_pb.SearchRequest,
        caller: Caller,
    ) -> None:
        """Examine the newest affected lines. Other topics than those of logs are searched one by
        one, so that a busy topic does not hide their records. The query cannot find a field in a
        record whose schema is not registered, so a topic without a match is examined too."""
        affected = [counts.topic for counts in response.topics if counts.selected_lines]
        unmatched = [
            counts.topic
            for counts in response.topics
            if record.policy.mask.fields and counts.tested_lines and not counts.selected_lines
        ]
        alone = [name for name in affected + unmatched if not self._log_topics.includes(name)]
        alone = alone[:_EXAMINED_TOPICS_MAX]
        others = [name for name in affected if name not in alone][:ENTRIES_MAX]
        found: Counter[str] = Counter()
        examined_count = 0
        for names in filter(None, [*([name] for name in alone), others]):
            search = deepcopy(request)
            search.topics[:] = names
            if names[0] in unmatched:
                search.ClearField("query")
            newest = await self.lines.newest(search, _EXAMINED_LINES_MAX, caller)
            examined_count += len(newest)
            for topic, lines in groupby(sorted(newest, key=itemgetter(0)), itemgetter(0)):
                records = [line for _, line in lines]
                rules = self._rules(record, topic)
                found[topic] += await self.lines.binary_count(rules, records, caller)
        response.binary_records = found.total()
        image = self._plane.image
        compacted = {name: found.pop(name) for name in +found if names_compacted(name, image)}
        if compacted:
            response.warnings.insert(0, compacted_warning(compacted))
        if found.total():
            is_exact = examined_count >= response.affected_lines and not any(
                found[name] for name in unmatched
            )
            response.warnings.insert(0, preview_warning(record.policy, +found, is_exact=is_exact))


def _as_policy_reads(query: str, policy: pb.Policy) -> str:
    """Return a search that treats mentions as the policy does."""
    if not policy.where.strip():
        return query
    return f"mentions=<{mentions_for(policy).name.lower()}> {query}"


def _examples(
    policy: pb.Policy,
    topic: str,
    records: Sequence[PlainRecord],
    stored: Sequence[PlainRecord | None],
) -> list[pb.PolicyExample]:
    """A record that a mask rejects is no example, because clients would show it as dropped, with
    its secret."""
    return [
        _example(topic, before, after)
        for before, after in zip(records, stored, strict=True)
        if before != after and (after is not None or removes_lines(policy))
    ]


def _example(topic: str, before: PlainRecord, after: PlainRecord | None) -> pb.PolicyExample:
    original = _text(before.value)
    if after is None:
        return pb.PolicyExample(topic=topic, original=_excerpt(original))
    masked = _text(after.value)
    start = _start_of_excerpt(original, masked)
    envelope = {
        name: _excerpt(_text(value))
        for name, value in after.headers
        if (name, value) not in before.headers
    }
    if after.key != before.key:
        envelope["key"] = _excerpt(_text(after.key))
    return pb.PolicyExample(
        topic=topic,
        original=_excerpt(original, start),
        masked=_excerpt(masked, start),
        masked_envelope=envelope,
    )


def _start_of_excerpt(original: str, masked: str) -> int:
    """Return a position from which a shortened text shows the first masked value."""
    if len(masked) <= _TEXT_LENGTH_MAX or original == masked:
        return 0
    pairs = enumerate(zip(original, masked, strict=False))
    same_length = next((index for index, (old, new) in pairs if old != new), 0)
    return 0 if same_length < _TEXT_LENGTH_MAX // 2 else same_length - _CONTEXT_LENGTH


def _text(data: bytes | None) -> str:
    return (data or b"").decode("utf-8", "replace")


def _excerpt(text: str, start: int = 0) -> str:
    return ("…" if start else "") + shortened(text[start:], _TEXT_LENGTH_MAX)
