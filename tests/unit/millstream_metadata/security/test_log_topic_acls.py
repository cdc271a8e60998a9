"""ACLs for ``@logs``: the topics that they cover, and the metadata version that they need."""

from pathlib import Path

import pytest

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata import security_records as records
from millstream_metadata.decisions.nodes import decide_log_topics
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_metadata.security import acls
from millstream_metadata.security.acl_index import AclIndex, allows
from millstream_metadata.security.log_topics import ClusterLogTopics
from millstream_metadata.security_state import Acl
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.controller_service_pb2 import Registration
from tests.fakes import metadata_images as images

TOPIC, READ = pb.ACL_RESOURCE_TYPE_TOPIC, pb.ACL_OPERATION_READ
LOGS = ClusterLogTopics(("app-*-log", "logs", "logs.*"))
# A snapshot of metadata version 10, with the content of `image_with_log_topics`.
GOLDEN = Path(__file__).with_name("log_topics_snapshot.bin")


def rule(text):
    """``text`` is a name or ``PREFIX*``. A leading minus sign denies it."""
    name = text.removeprefix("-")
    is_prefix = name != "*" and name.endswith("*")
    return Acl(
        "User:a",
        "*",
        TOPIC,
        name[:-1] if is_prefix else name,
        pb.ACL_PATTERN_TYPE_PREFIXED if is_prefix else pb.ACL_PATTERN_TYPE_LITERAL,
        READ,
        pb.ACL_PERMISSION_DENY if text.startswith("-") else pb.ACL_PERMISSION_ALLOW,
    )


def index_of(rules, log_topics=LOGS):
    return AclIndex(map(rule, rules.split()), log_topics)


def may_read(index, name):
    return allows(index.deciding_rule("User:a", "::1", READ, TOPIC, name))


def acl_command(text):
    return images.command(change_security={"acls": [records.acl_message(rule(text))]})


def registration(image, node_id, *patterns):
    incarnation_id = image.nodes[node_id].incarnation_id
    return Registration(node_id=node_id, incarnation_id=incarnation_id, log_topics=patterns)


def image_at(version):
    image = images.image_with(1, 2)
    return images.after(image, images.raise_version(image, version))


def image_with_log_topics():
    image = image_at(OLDEST_VERSION)
    return images.after(
        image,
        *decide_log_topics(image, registration(image, 1, "logs", "logs.*")),
        *decide_log_topics(image, registration(image, 2, "audit")),
        acl_command("*"),
        acl_command("-@logs"),
    )


@pytest.mark.parametrize(
    ("rules", "readable"),
    [
        ("@logs", "logs logs.a app-x-log"),
        ("@logs -logs.a", "logs app-x-log"),
        ("* -@logs", "logstash app-x"),
        ("logs.a -@logs", ""),
    ],
)
def test_a_rule_for_logs_allows_or_denies_exactly_the_log_topics(rules, readable):
    names = ("logs", "logs.a", "app-x-log", "logstash", "app-x")
    assert [name for name in names if may_read(index_of(rules), name)] == readable.split()


def test_a_rule_for_logs_covers_no_internal_topic_and_no_group():
    everything = ClusterLogTopics(("*",))
    assert may_read(index_of("@logs", everything), "orders")
    assert not may_read(index_of("@logs", everything), "__consumer_offsets")
    group = pb.ACL_RESOURCE_TYPE_GROUP
    index = AclIndex([rule("@logs")._replace(resource_type=group)], everything)
    assert index.deciding_rule("User:a", "::1", READ, group, "logs") is None


@pytest.mark.parametrize(
    ("rules", "pattern", "expected"),
    [
        ("@logs", "@logs", True),
        ("@logs", "logs.shop-?", True),
        ("@logs", "app-*-log", True),
        ("@logs", "app-*", False),
        ("@logs", "*", False),
        ("@logs -orders", "@logs", True),
        ("@logs -logs.pay", "@logs", False),
        ("@logs -app*", "@logs", False),
        ("logs.*", "@logs", False),
        ("logs* app-*", "@logs", True),
        ("* -@logs", "orders*", True),
        ("* -@logs", "lo*", False),
        ("* -@logs", "app-x*", False),
    ],
)
def test_a_pattern_is_allowed_only_if_every_possible_topic_is(rules, pattern, expected):
    assert allows(index_of(rules).deciding_rule_for_all("User:a", "::1", READ, pattern)) is expected


@pytest.mark.parametrize(
    ("rules", "expected"), [("@logs", True), ("logs.* -@logs", False), ("lo* -@logs", True)]
)
def test_a_rule_for_logs_counts_in_the_permission_on_any_topic(rules, expected):
    assert allows(index_of(rules).rule_allowing_any("User:a", "::1", READ, TOPIC)) is expected


@pytest.mark.parametrize(
    ("name", "matching"),
    [("logs.a", "@logs logs.* *"), ("orders", "orders *"), ("@logs", "@logs logs.* logs.b *")],
)
def test_a_match_filter_resolves_logs_in_the_rule_and_in_the_filter(name, matching):
    wanted = Acl("", "", TOPIC, name, pb.ACL_PATTERN_TYPE_MATCH, 0, 0)
    rules = ("@logs", "logs.*", "logs.b", "orders", "*")
    assert [text for text in rules if acls.matches(wanted, rule(text), LOGS)] == matching.split()


@pytest.mark.parametrize("text", ["-@log", "-@logs*", "-@LOGS"])
def test_a_misspelt_denial_of_logs_is_rejected(text):
    with pytest.raises(ServiceError, match="use exactly @logs"):
        acls.validated(rule(text))


def test_a_denial_covers_the_log_topics_of_other_nodes():
    image = image_with_log_topics()
    index = AclIndex(image.security.acls, ClusterLogTopics.of(image.nodes.values(), ["own"]))
    names = ("logs.a", "audit", "own", "orders")
    assert [name for name in names if may_read(index, name)] == ["orders"]


def test_a_nodes_log_topics_are_stored_once():
    stored = image_with_log_topics()
    assert decide_log_topics(stored, registration(stored, 2, "audit")) == ()


def test_a_stored_snapshot_keeps_the_log_topics_and_their_rules():
    image = decode_image(GOLDEN.read_bytes())
    assert [image.nodes[node_id].log_topics for node_id in (1, 2)] == [
        ("logs", "logs.*"),
        ("audit",),
    ]
    assert image.security.acls == {rule("*"), rule("-@logs")}
    assert decode_image(encode_image(image)) == image
