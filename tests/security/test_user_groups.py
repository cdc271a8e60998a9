"""ACLs for user groups, with JWTs from a provider on loopback."""

import shlex
import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest
from structlog.testing import CapturingLogger

from millstream import (
    Acl,
    AclFilter,
    Admin,
    AlertRule,
    InvalidRequestError,
    Parser,
    PermissionDeniedError,
    search,
)
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_server.cli.main import main
from millstream_server.runtime.rpc.callers import USER_GROUPS
from millstream_server.security.authentication.jwt.verification import SKEW_MS
from tests.fakes.identity_provider import Provider, Signer
from tests.security.secured import TIMEOUT_S, acl, error_from, secured_cluster
from tests.security.test_jwt_logins import LOGS, confluent_producer, post
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

SIGNER = Signer("groups")
TEAM = "/Läden/Shop Team, EU"
DAY_S = 86_400


def guids(count):
    return [f"{number:08}-0000-4000-8000-000000000000" for number in range(count)]


def jwt(*groups, user="ann", **claims):
    return SIGNER.sign(sub=user, groups=list(groups), **claims)


@contextmanager
def cluster_with_groups(folder, brokers=1, **more):
    with Provider(SIGNER) as provider:
        config = provider.settings | {"jwt.groups.claim": "groups", "otlp.logs.topic": "logs"}
        with secured_cluster(folder, brokers, config | more) as secured:
            yield secured


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with cluster_with_groups(tmp_path_factory.mktemp("groups"), brokers=2) as secured:
        secured.create_topic("logs", partitions=2)
        yield secured


def admin_of(secured, token=None):
    return Admin(bootstrap_servers=secured.addresses, token=token or secured.admin_token)


@pytest.fixture
def admin(secured):
    secured.add_acls(
        acl(f"Group:{TEAM}", "WRITE", "topic:logs"),
        acl(f"Group:{TEAM}", "READ", "topic:logs"),
        acl("Group:guests", "ALL", "topic:logs", deny=True),
    )
    with admin_of(secured) as admin:
        yield admin
        admin.delete_acls([AclFilter()])


@pytest.fixture
def run(secured, admin, capsys, monkeypatch):
    def run(line, token=secured.admin_token):
        monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", secured.addresses[0])
        monkeypatch.setenv("MILLSTREAM_TOKEN", token)
        capsys.readouterr()
        return main(shlex.split(line)), "".join(capsys.readouterr())

    return run


def publish(client, metadata=()):
    """Write to both partitions, so that the broker forwards a record."""
    records = [broker.PublishRecord(value=b"coffee")]
    for number in (0, 1):
        request = broker.PublishRequest(topic="logs", records=records, partition=number)
        client.broker.Publish(request, metadata)


@pytest.mark.parametrize("others", [0, 250])
def test_a_groups_permissions_apply_to_forwarded_writes_and_searches(secured, admin, others):
    token = jwt(TEAM, *guids(others))
    for number in (0, 1):
        publish(secured.client(token, number))
    hits = search("logs", "coffee", bootstrap_servers=secured.addresses, token=token)
    assert {hit.partition for hit in hits} == {0, 1}


def test_a_denial_for_one_group_wins_and_logins_of_one_user_share_no_decision(secured, admin):
    secured.add_acls(acl("ann", "WRITE", "topic:logs"))
    publish(secured.client(jwt(TEAM)))
    error = error_from(lambda: publish(secured.client(jwt(TEAM, "guests"))))
    assert error.reason is Reason.PERMISSION_DENIED
    publish(secured.client(jwt()))


def test_a_client_cannot_name_its_own_groups(secured, admin):
    metadata = [(USER_GROUPS, TEAM.encode()), ("millstream-client", "ipv4:127.0.0.1:1")]
    error = error_from(lambda: publish(secured.client(jwt()), metadata))
    assert error.reason is Reason.PERMISSION_DENIED


def test_a_user_with_the_name_of_a_group_is_not_its_member(secured, admin):
    for user in (TEAM, f"Group:{TEAM}"):
        error = error_from(lambda user=user: publish(secured.client(jwt(user=user))))
        assert error.reason is Reason.PERMISSION_DENIED


def test_a_new_denial_for_a_group_ends_an_open_subscription(secured, admin):
    publish(secured.admin)
    request = broker.SubscribeRequest(topic="logs", start=broker.Position(earliest=True))
    responses = secured.client(jwt(TEAM, "interns", *guids(100))).broker.Subscribe(request)
    assert next(responses).records
    secured.add_acls(acl("Group:interns", "READ", "topic:logs", deny=True))
    assert error_from(lambda: list(responses)).reason is Reason.PERMISSION_DENIED


def test_too_many_groups_with_acls_fail_a_forwarded_call_with_advice(secured, admin):
    groups = [f"{number:0250}" for number in range(42)]
    secured.add_acls(*(acl(f"Group:{group}", "WRITE", "topic:logs") for group in groups))
    error = error_from(lambda: publish(secured.client(jwt(*groups))))
    assert "give the permissions to fewer groups" in error.message


def test_the_audit_log_has_the_callers_groups_that_acls_name(secured, admin, monkeypatch):
    log = CapturingLogger()
    for module in ("runtime.rpc.audit", "security.audit"):
        monkeypatch.setattr(f"millstream_server.{module}._log", log)
    secured.add_acls(acl("Group:ops", "ALTER"))
    client = secured.client(jwt("ops", "guests", "unnamed", user="audited"))
    assert error_from(lambda: publish(client))
    client.security.CreateToken(pb.CreateTokenRequest(user="shipper"))
    lines = [call.kwargs for call in log.calls if call.kwargs.get("who") == "audited"]
    assert [(line["action"], line["user_groups"]) for line in lines] == [
        ("Publish", ["guests", "ops"]),
        ("CreateToken", ["guests", "ops"]),
    ]


def test_a_group_has_the_permissions_of_the_catalog(secured, admin):
    secured.add_acls(acl("Group:parsing", "ALTER", "topic:logs"))
    parser = Parser("words", topics=["logs"], regex="(?P<word>[a-z]+) is")
    with admin_of(secured, jwt(TEAM)) as member, pytest.raises(PermissionDeniedError):
        member.apply_parsers([parser])
    with admin_of(secured, jwt(TEAM, "parsing")) as member:
        member.apply_parsers([parser])
        member.delete_parser("words")


def test_groups_apply_to_otlp_and_lokis_api(secured, admin):
    assert post(secured, "/v1/logs", LOGS, jwt(TEAM))[0] == 200
    assert post(secured, "/v1/logs", LOGS, jwt("other"))[0] == 403

    def lines(token):
        with closing(HTTPConnection(secured.addresses[0], timeout=TIMEOUT_S)) as connection:
            path = "/loki/api/v1/query_range?query=%7Btopic%3D%22logs%22%7D"
            connection.request("GET", path, headers={"authorization": f"Bearer {token}"})
            return connection.getresponse().read()

    assert b'"values"' in lines(jwt(TEAM))
    assert b'"values"' not in lines(jwt(TEAM, "guests"))


def test_kafkas_reauthentication_replaces_the_groups(secured, admin):
    groups, errors = [TEAM], []
    lifetime_s = 3 - SKEW_MS / 1000
    producer = confluent_producer(secured, lambda: jwt(*groups, exp=time.time() + lifetime_s))

    def last_error():
        producer.produce("logs", b"line", on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_S)
        return errors[-1]

    assert last_error() is None
    groups.append("guests")
    assert wait_until(last_error).name() == "TOPIC_AUTHORIZATION_FAILED"


@pytest.mark.parametrize("count", [350, 1500])
def test_a_jwt_with_too_many_groups_gets_advice_over_http_and_kafka(secured, admin, count):
    token, errors = jwt(*guids(count)), []
    status, body = post(secured, "/v1/logs", LOGS, token)
    assert status == 431
    assert b"if a JWT lists many groups" in body
    producer = confluent_producer(secured, lambda: token, error_cb=errors.append)
    producer.produce("logs", b"line")
    wait_until(lambda: producer.poll(0.05) is not None and "lists many groups" in str(errors))
    producer.purge()


def test_a_jwt_with_too_many_groups_is_rejected_over_grpc(secured, admin):
    error = error_from(lambda: publish(secured.client(jwt(*guids(400)))))
    # Once gRPC knows the node's limit, it reports the size of the metadata itself.
    assert "lists many groups" in error.message or "metadata" in error.message


def test_a_jwt_without_the_claim_is_rejected_with_advice(secured):
    error = error_from(lambda: publish(secured.client(SIGNER.sign())))
    assert error.reason is Reason.UNAUTHENTICATED
    assert "jwt.groups.claim" in error.message


def test_a_client_can_list_the_permissions_of_its_groups(secured, admin):
    with admin_of(secured, jwt(TEAM)) as member:
        assert member.describe_caller().user_groups == (TEAM,)
        permissions = member.describe_permissions(topics=["logs"])
    assert permissions.topics["logs"] == permissions.any_topic == {"READ", "WRITE", "DESCRIBE"}


def test_commands_grant_check_list_and_delete_the_acls_of_a_group(run):
    assert run("acl grant 'Group:Ops, EU' --admin")[0] == 0
    assert run("acl list", jwt("Ops, EU"))[0] == 0
    assert "member of Group:Ops, EU" in run("whoami", jwt("Ops, EU"))[1]
    assert run("acl check 'Group:Ops, EU' read --topic @logs")[0] == 0
    assert run("acl check bob read --topic logs")[0] == 1
    code, output = run("acl check bob read --topic logs --member-of 'Ops, EU' --member-of guests")
    assert code == 1
    assert "deny Group:guests ALL" in output
    assert "guests" not in run("acl list 'Group:Ops, EU'")[1]
    assert "deleted 4 ACLs" in run("acl delete 'Group:Ops, EU' --yes")[1]
    assert run("acl list", jwt("Ops, EU"))[0] != 0


@pytest.mark.parametrize("words", ["Group: --admin", "'Group:*' --admin", "group:a --admin", "a"])
def test_a_grant_that_would_have_no_effect_is_a_usage_error(run, words):
    assert run(f"acl grant {words}")[0] == 2


def test_a_declaration_can_name_a_group(run, admin, tmp_path):
    (tmp_path / "file").write_text('acls: [{user: "Group:a b", operations: [read], groups: [g]}]')
    assert run(f"cluster apply {tmp_path / 'file'}")[0] == 0
    assert admin.list_acls(AclFilter("Group:a b")) == [Acl("Group:a b", "READ", "GROUP", "g")]


def test_an_acl_cannot_name_all_groups(admin):
    with pytest.raises(InvalidRequestError, match="cannot be a pattern"):
        admin.create_acls([Acl("Group:*", "READ", "TOPIC", "logs", permission="DENY")])


def test_a_jwt_without_the_claim_leaves_the_stored_groups_unchanged(tmp_path):
    with (
        cluster_with_groups(tmp_path, **{"jwt.groups.required": "false"}) as secured,
        admin_of(secured) as admin,
    ):
        secured.create_topic("logs")
        secured.add_acls(acl("ann", "READ", "topic:logs"))

        def groups_after_storing_a_rule(token):
            with admin_of(secured, token) as owner:
                owner.apply_alerts([AlertRule("logs", ["logs"], above=5)])
            return [user.groups for user in admin.list_provider_users()]

        assert groups_after_storing_a_rule(jwt("a")) == [("a",)]
        assert groups_after_storing_a_rule(SIGNER.sign(sub="ann")) == [("a",)]
        assert groups_after_storing_a_rule(jwt()) == [()]


def test_a_rule_searches_with_its_owners_groups_until_they_change_or_expire(tmp_path):
    with (
        cluster_with_groups(tmp_path, **{"alerts.interval.ms": "250"}) as secured,
        admin_of(secured) as admin,
    ):
        secured.create_topic("logs")
        secured.create_topic("other")
        secured.add_acls(
            acl("Group:a", "READ", "topic:logs"), acl("Group:b", "READ", "topic:other")
        )

        def store(name, *groups):
            with admin_of(secured, jwt(*groups)) as owner:
                owner.apply_alerts([AlertRule(name, [name], above=5, window_ms=1000)])

        def wait_for(state, text=""):
            def has_state():
                alert = admin.describe_alert("logs")
                return alert.state.lower() == state and text in f"{alert.error} {alert.warnings}"

            wait_until(has_state)

        def findings():
            return {finding.code for finding in admin.describe_health().findings}

        store("logs", "a")
        wait_for("ok")
        assert admin.check_access("User:ann", "READ", "TOPIC", "logs")
        store("other", "b")
        wait_for("failing", "User:ann may no longer read the topic `logs`")
        store("logs", "a", "b")
        wait_for("ok")
        assert "ALERT_OWNERS_EXPIRING" not in findings()

        secured.cluster.advance(24 * DAY_S)
        wait_for("ok", "The rule fails within 6 days")
        assert "ALERT_OWNERS_EXPIRING" in findings()
        secured.cluster.advance(7 * DAY_S)
        wait_for("failing", "have expired")
        assert "ALERT_RULES_FAILING" in findings()

        store("logs", "a", "b")
        wait_for("ok")
        assert [user.groups for user in admin.list_provider_users()] == [("a", "b")]
        admin.delete_user("ann")
        wait_for("failing", "the rule's owner was deleted; an administrator")
