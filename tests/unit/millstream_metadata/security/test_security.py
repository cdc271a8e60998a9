"""The ACL rules, and how credentials, ACLs and quotas are stored."""

import random

import pytest

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata import security_records as records
from millstream_metadata.decisions.decide import SESSIONS_PER_OWNER_MAX, decide
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.image import Image, RequestSession
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.security import acls
from millstream_metadata.security.acl_index import AclIndex, allows
from millstream_metadata.security.log_topics import ClusterLogTopics
from millstream_metadata.security_state import Acl, SecurityState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as command
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest

TOPIC, GROUP = pb.ACL_RESOURCE_TYPE_TOPIC, pb.ACL_RESOURCE_TYPE_GROUP
CLUSTER = pb.ACL_RESOURCE_TYPE_CLUSTER
LITERAL, PREFIXED = pb.ACL_PATTERN_TYPE_LITERAL, pb.ACL_PATTERN_TYPE_PREFIXED
ALLOW, DENY = pb.ACL_PERMISSION_ALLOW, pb.ACL_PERMISSION_DENY
ALL, READ, WRITE = pb.ACL_OPERATION_ALL, pb.ACL_OPERATION_READ, pb.ACL_OPERATION_WRITE
DESCRIBE = pb.ACL_OPERATION_DESCRIBE
RULE = Acl("User:a", "*", TOPIC, "logs.", PREFIXED, WRITE, ALLOW)
LOGS = ClusterLogTopics(("ab*", "c"))


def random_acl(chance):
    name, pattern = chance.choice(
        [
            ("*", LITERAL),
            ("@logs", LITERAL),
            *((one, kind) for one in ("a", "ab", "b") for kind in (LITERAL, PREFIXED)),
        ]
    )
    return Acl(
        chance.choice(["User:a", "User:b", "User:*"]),
        chance.choice(["*", "10.0.0.1", "10.0.0.2"]),
        chance.choice([TOPIC, GROUP]),
        name,
        pattern,
        chance.choice([ALL, READ, WRITE, DESCRIBE]),
        chance.choice([ALLOW, ALLOW, ALLOW, DENY]),
    )


def by_definition(rules, operation, name):
    applying = {
        (rule.permission, rule.operation)
        for rule in rules
        if rule.principal in ("User:a", "User:*")
        and rule.host in ("*", "10.0.0.1")
        and rule.resource_type == TOPIC
        and acls.applies_to(rule, name, LOGS)
    }
    allowing = {ALL, operation} | ({READ, WRITE} if operation == DESCRIBE else set())
    is_denied = bool(applying & {(DENY, ALL), (DENY, operation)})
    return not is_denied and any((ALLOW, one) in applying for one in allowing)


@pytest.mark.parametrize("seed", range(20))
def test_decisions_follow_the_definition_after_changes_and_a_snapshot(seed):
    """CVE-2024-27309 in Kafka was an index that lost rules when others were removed."""
    chance, state, rules = random.Random(seed), SecurityState(), set()
    for _ in range(15):
        added = {random_acl(chance) for _ in range(4)}
        removed = set(chance.sample(sorted(rules), min(2, len(rules))))
        rules = rules - removed | added
        change = command.ChangeSecurity(
            acls=map(records.acl_message, added), removed_acls=map(records.acl_message, removed)
        )
        state = decode_image(encode_image(Image(security=records.changed(state, change)))).security
        index = AclIndex(state.acls, LOGS)
        for operation in (READ, WRITE, DESCRIBE):
            for name in ("a", "ab", "abc", "b", "c"):
                rule = index.deciding_rule("User:a", "10.0.0.1", operation, TOPIC, name)
                assert allows(rule) == by_definition(rules, operation, name)


@pytest.mark.parametrize(
    ("denied", "pattern", "allowed"),
    [("logs.a", LITERAL, True), ("logs.a", PREFIXED, True), ("lo", PREFIXED, False)],
)
def test_write_on_any_topic_allows_a_producer_id(denied, pattern, allowed):
    denial = RULE._replace(resource_name=denied, pattern_type=pattern, permission=DENY)
    operation = pb.ACL_OPERATION_IDEMPOTENT_WRITE
    rule = AclIndex([RULE, denial], LOGS).deciding_rule("User:a", "::1", operation, CLUSTER, "")
    assert allows(rule) is allowed


@pytest.mark.parametrize("denied", [pb.ACL_OPERATION_ALL, pb.ACL_OPERATION_IDEMPOTENT_WRITE])
def test_a_denial_on_the_cluster_leaves_a_writer_its_producer_id(denied):
    denial = Acl("User:a", "*", CLUSTER, acls.CLUSTER_NAME, LITERAL, denied, DENY)
    question = "User:a", "::1", pb.ACL_OPERATION_IDEMPOTENT_WRITE, CLUSTER, ""
    assert AclIndex([RULE, denial], LOGS).deciding_rule(*question) == RULE
    assert AclIndex([denial], LOGS).deciding_rule(*question) == denial


def test_create_on_the_cluster_allows_every_topic_that_is_not_denied():
    create = pb.ACL_OPERATION_CREATE
    on_cluster = Acl("User:a", "*", CLUSTER, acls.CLUSTER_NAME, LITERAL, create, ALLOW)
    index = AclIndex([on_cluster, RULE._replace(operation=create, permission=DENY)], LOGS)
    assert allows(index.deciding_rule("User:a", "::1", create, TOPIC, "orders"))
    assert not allows(index.deciding_rule("User:a", "::1", create, TOPIC, "logs.a"))


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"principal": "a"}, "User:NAME"),
        ({"host": "example.org"}, "IP address"),
        ({"resource_name": "logs.*"}, "PREFIXED"),
        ({"resource_name": "logs.shop, shop.orders"}, "one ACL for each topic"),
        ({"resource_name": "logs.*,shop.*"}, "one ACL for each topic"),
        ({"resource_name": "logs.(a|b)", "pattern_type": LITERAL}, "only letters"),
        ({"resource_name": "orders "}, "only letters"),
        ({"principal": "User: a"}, "no space"),
        ({"principal": "User:User:a"}, "once"),
        ({"resource_name": ""}, "empty"),
        ({"resource_name": "a\nb"}, "control characters"),
        ({"operation": 0}, "operation"),
        ({"permission": 0}, "ALLOW or DENY"),
        ({"pattern_type": pb.ACL_PATTERN_TYPE_MATCH}, "LITERAL or PREFIXED"),
    ],
)
def test_an_acl_that_could_never_apply_is_rejected(fields, problem):
    with pytest.raises(ServiceError, match=problem):
        acls.validated(RULE._replace(**fields))


@pytest.mark.parametrize(
    ("resource_type", "name"),
    [
        (TOPIC, "shop/money.proto"),
        (pb.ACL_RESOURCE_TYPE_GROUP, "connect-a, b"),
        (pb.ACL_RESOURCE_TYPE_TRANSACTIONAL_ID, "job:1 *"),
    ],
)
def test_an_acl_may_name_a_subject_and_any_id_that_kafka_allows(resource_type, name):
    rule = RULE._replace(resource_type=resource_type, resource_name=name)
    assert acls.validated(rule) == rule


def test_the_host_of_an_acl_is_stored_in_its_standard_spelling():
    assert acls.validated(RULE._replace(host="::ffff:10.0.0.1")).host == "10.0.0.1"
    assert acls.validated(RULE._replace(host="0:0:0:0:0:0:0:1")).host == "::1"


def test_a_snapshot_keeps_credentials_tokens_and_quotas():
    change = command.ChangeSecurity(
        credentials=[{"user": "a", "mechanism": 2, "salt": b"s", "stored_key": b"k"}],
        tokens=[{"token": {"token_id": "1", "user": "a", "expires_at_ms": 5}, "secret_hash": b"h"}],
        quotas=[
            {"entity": entity, "key": "request_rate", "value": 1.5}
            for entity in ({"user": ""}, {"client_id": ""}, {"user": "a", "client_id": "c"})
        ],
    )
    state = records.changed(SecurityState(), change)
    assert (len(state.credentials), len(state.tokens), len(state.quotas)) == (1, 1, 3)
    assert decode_image(encode_image(Image(security=state))).security == state


def test_the_number_of_items_is_limited():
    tokens = [{"token": {"token_id": str(number)}} for number in range(records.ITEMS_MAX + 1)]
    with pytest.raises(ServiceError, match="at most 10000 API tokens"):
        records.changed(SecurityState(), command.ChangeSecurity(tokens=tokens))


def test_one_principal_cannot_take_all_request_sessions():
    sessions = {n: RequestSession(n, owner="User:a") for n in range(SESSIONS_PER_OWNER_MAX)}

    def open_session(**request):
        write = ExecuteRequest(**request)
        return decide(Image(sessions=sessions), write, topic_id=b"", defaults=ClusterDefaults())

    with pytest.raises(ServiceError, match="THROTTLED"):
        open_session(open_owned_session={"owner": "User:a"})
    assert open_session(open_owned_session={"owner": "User:b"}).commands
    assert open_session(open_request_session={}).commands
