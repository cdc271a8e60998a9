"""Checks the definitions of policies, and converts them to rules for a worker. No I/O."""

from collections.abc import Iterable
from copy import deepcopy

from msgspec.structs import replace

from millstream.v1 import policy_service_pb2 as pb
from millstream_metadata.exact_case import in_any_case, policy_in_any_case
from millstream_metadata.image import INTERNAL_TOPICS, Image, TopicState
from millstream_metadata.metadata_version import EXACT_CASE_VERSION
from millstream_metadata.topics import search_mode
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.catalog.limits import ITEM_BYTES_MAX, POLICY_TOPICS_MAX
from millstream_server.catalog.names import check_topics, invalid
from millstream_server.logs.masking.rule import MaskRule, check_rule
from millstream_server.logs.parsers.definitions.block_text import without_final_breaks
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.logs.parsers.topic_parsers import rules_for
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from millstream_server.policies.topics import is_compacted, policies_of, removes_lines
from millstream_server.policies.unconfirmed import is_paused
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.search.gather.request import check_query
from millstream_server.search.language.parser import QueryError, parse_query, quote_positions
from millstream_server.search.terms.mentions import Mentions
from millstream_server.search.terms.secrets import query_of_mask


def checked_policy(requested: pb.Policy, image: Image) -> pb.Policy:
    """Check a definition except for its name, and return it without repeated entries. Raises
    ServiceError INVALID_REQUEST."""
    if requested.ByteSize() > ITEM_BYTES_MAX:
        raise invalid(f"a policy can have at most {ITEM_BYTES_MAX} bytes")
    policy = deepcopy(requested)
    policy.topics[:] = list(dict.fromkeys(policy.topics))
    _check_topics(policy, image)
    _check_condition(policy)
    action = policy.WhichOneof("action")
    if action is None:
        raise invalid("a policy needs an action: mask, drop or sample")
    if action == "sample" and not 0 < policy.sample.kept_share < 1:
        raise invalid("a sample must keep more than 0% and less than 100% of the lines")
    if action == "mask":
        try:
            check_rule(mask_rule(policy, b""))
        except ValueError as error:
            raise invalid(str(error)) from None
        policy.mask.regexes[:] = list(map(normalized_regex, policy.mask.regexes))
    return policy


def normalized_regex(regex: str) -> str:
    """Remove the final line breaks of a mask's expression, unless it is invalid without them."""
    trimmed = without_final_breaks(regex)
    if trimmed != regex:
        try:
            check_rule(MaskRule("", regexes=(trimmed,)))
        except ValueError:
            return regex
    return trimmed


def _check_condition(policy: pb.Policy) -> None:
    check_query(condition_of(policy))
    try:
        parse_query(policy.where, mentions_for(policy))
    except QueryError as error:
        raise invalid(f"where: {error}") from None


def _check_topics(policy: pb.Policy, image: Image) -> None:
    if len(policy.topics) > POLICY_TOPICS_MAX:
        raise invalid(f"topics: at most {POLICY_TOPICS_MAX} entries; use a pattern such as logs.*")
    check_topics(policy.topics)
    for entry in policy.topics:
        if entry in INTERNAL_TOPICS:
            raise invalid(f"topics: {entry} is internal")
        topic = image.topic(entry)
        if topic is not None and is_compacted(topic) and removes_lines(policy):
            raise invalid(f"topics: {entry} is compacted, and drops and samples skip such topics")


def mask_rule(policy: pb.Policy, hash_key: bytes) -> MaskRule:
    """Return the rule of a policy whose action is a mask."""
    mask = policy.mask
    return MaskRule(
        policy.name,
        tuple(mask.detectors),
        tuple(mask.fields),
        tuple(mask.regexes),
        hash_key if mask.hash else b"",
    )


def rule_of(record: PolicyRecord) -> PolicyRule:
    """Return a policy in the form that workers apply."""
    policy = record.policy
    mask = None
    if not removes_lines(policy):
        # An earlier release may have stored an expression with the line break of a YAML block.
        regexes = tuple(map(normalized_regex, policy.mask.regexes))
        mask = replace(mask_rule(policy, record.hash_key), regexes=regexes)
    return PolicyRule(
        policy.name,
        policy.where,
        1.0 if mask else policy.sample.kept_share,
        mask,
        policy.mask.pass_binary,
        record.uses_own_values,
        record.reads_schemas,
        record.follows_renames,
    )


def mentions_for(policy: pb.Policy) -> Mentions:
    """Return the way in which a policy reads its condition."""
    return rule_of(PolicyRecord(policy=policy)).mentions


def condition_of(policy: pb.Policy) -> str:
    """Return a policy's condition as a search or an erasure has to spell it."""
    return quote_positions(policy.where)


def query_of(policy: pb.Policy) -> str:
    """Return a query for the lines that a policy selects, or in which its mask finds a value. A
    mask ignores letter case even in events."""
    where = condition_of(policy)
    return _query_with(policy, where if removes_lines(policy) else in_any_case(where))


def preview_query(policy: pb.Policy) -> str:
    """Like ``query_of``, for a search that reads it as the policy does. It adds no ``case=<any>``,
    which a leader of 0.7.0 does not know."""
    return _query_with(policy, condition_of(policy))


def _query_with(policy: pb.Policy, where: str) -> str:
    if removes_lines(policy):
        return where
    values = query_of_mask(mask_rule(policy, b""))
    return f"({where}) ({values})" if where.strip() else values


def topic_rules(
    topic_name: str,
    records: Iterable[PolicyRecord],
    parsers: Iterable[ParserRule],
    log_topics: LogTopics,
    *,
    reads_events: bool = False,
    is_compacted: bool = False,
) -> TopicRules:
    """Return the rules for a topic with these policies and parsers. An empty name stands for log
    lines without a topic."""
    is_log_topic = not topic_name or log_topics.includes(topic_name)
    rules = tuple(map(rule_of, records))
    return TopicRules(
        topic_name,
        rules,
        ParserSet(parsers).encoded,
        is_log_topic=is_log_topic,
        reads_events=reads_events,
        is_compacted=is_compacted,
    )


def as_applied(record: PolicyRecord, image: Image) -> PolicyRecord:
    """Return a policy with the meaning that it has at the cluster's metadata version."""
    return policy_in_any_case(record) if image.metadata_version < EXACT_CASE_VERSION else record


def current_rules(image: Image, topic: TopicState, log_topics: LogTopics) -> TopicRules:
    """Return the rules that the leaders of a topic apply."""
    parsers = rules_for(image, topic.name, log_topics)
    records = [each for each in policies_of(image, topic, log_topics) if not is_paused(each, image)]
    return topic_rules(
        topic.name,
        (as_applied(record, image) for record in records),
        parsers,
        log_topics,
        reads_events=search_mode.reads_events(topic.configs),
        is_compacted=is_compacted(topic),
    )
