"""The commands for users, tokens, ACLs and quotas, and the admin methods behind them."""

import io
import json
import shlex
from contextlib import redirect_stdout
from typing import NamedTuple

import pytest

from millstream import (
    Acl,
    AclFilter,
    Admin,
    InvalidRequestError,
    UnavailableError,
    UnknownCredentialError,
)
from millstream._client.async_client import AsyncClient
from millstream.testing import Cluster
from millstream.v1 import security_service_pb2 as security_pb
from millstream_server.cli.main import main
from tests.security.secured import secured_cluster


class Result(NamedTuple):
    code: int
    out: str
    err: str


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"super.users": "User:root", "auto.create.topics.enable": "true"}
    with secured_cluster(tmp_path_factory.mktemp("secrets"), config=config) as secured:
        yield secured


@pytest.fixture
def admin(secured):
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        yield admin
        admin.delete_acls([AclFilter()])


@pytest.fixture
def run(secured, admin, capsys, monkeypatch):
    def run(line, stdin="", token=secured.admin_token):
        monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", secured.addresses[0])
        monkeypatch.setenv("MILLSTREAM_TOKEN", token)
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
        capsys.readouterr()
        return Result(main(shlex.split(line)), *capsys.readouterr())

    return run


def test_one_line_creates_a_token_that_can_only_write_or_only_read(run, tmp_path):
    created = run("token create shipper --write 'logs.*' --expires 90d")
    assert created.code == 0
    (writer,) = created.out.splitlines()
    assert "allow User:shipper CREATE on topic logs.*" in created.err
    assert writer not in created.err
    assert "warning" not in created.err
    reader = run("token create viewer --read 'logs.*' --group 'viewer-*'").out.strip()
    (tmp_path / "lines").write_text("hello\n")
    produce, consume = f"produce -f {tmp_path}/lines", "consume logs.shop -o start -n 1"

    assert run(f"{produce} logs.shop", token=writer).code == 0
    assert run(f"{produce} logs.shop", token=reader).code != 0
    assert run(consume, token=writer).code != 0
    assert run(consume, token=reader).out == "hello\n"
    assert run(f"{consume} -g viewer-1", token=reader).out == "hello\n"
    assert "hello" in run("search 'logs.*' hello", token=reader).out
    assert "User:shipper" in run("whoami", token=writer).out
    assert "User:shipper" in run("token create thief --admin", token=writer).err


def test_a_revoked_token_fails_and_its_secret_is_never_repeated(run):
    """CVE-2019-12399: Kafka Connect returned secrets in a listing."""
    token = json.loads(run("token create ops --admin --description laptop --format json").out)
    secret = token["secret"]
    assert len(token["addedAcls"]) == 4
    results = [
        run("token list ops --format yaml", token=secret),
        run(f"token revoke {secret[:-1]}"),
        run(f"token revoke {secret}"),
        run(f"token revoke {secret} --yes"),
        run(f"token revoke {token['tokenId']} --yes"),
    ]
    assert [one.code for one in results] == [0, 2, 1, 0, 1]
    assert "laptop" in results[0].out
    assert secret[-30:-1] not in str(results)
    assert run("whoami", token=secret).code != 0


def test_acls_on_transactional_ids_are_granted_checked_listed_and_deleted(run):
    created = run("token create billing --transactional-id 'billing-*'")
    assert "allow User:billing WRITE on transactional id billing-*" in created.err
    assert run("acl deny billing all --transactional-id billing-9").code == 0
    checks = [run(f"acl check billing write --transactional-id billing-{n}") for n in (1, 9)]
    assert [one.code for one in checks] == [0, 1]
    assert "WRITE on transactional id billing-1 is allowed" in checks[0].out
    denied = run("transaction describe other", token=created.out.strip())
    assert "DESCRIBE on transactional id 'other'; transactions need WRITE" in denied.err
    invalid = run("acl allow billing read --transactional-id t")
    assert "read is not an operation on a transactional id" in invalid.err
    assert run("acl delete --transactional-id billing-9 --yes").code == 0
    listed = json.loads(run("acl list --transactional-id billing-9 --format json").out)
    assert [one["resourceName"] for one in listed] == ["billing-"]


def test_a_new_credential_warns_of_further_permissions(run):
    run("acl allow '*' read --topic public")
    run("acl allow old delete --topic '*'")
    notes = run("token create old --read orders").err.partition("also apply to old")[2]
    assert "User:* READ on topic public" in notes
    assert "User:old DELETE on topic *" in notes
    assert "super user" in run("token create root --read orders").err


def test_new_acls_warn_that_they_apply_to_the_earlier_credentials(run):
    assert "other credential" not in run("token create twice --write t").err
    assert "1 other credential of twice" in run("token create twice --read t").err
    assert "other credential" not in run("token create twice --read t").err


def test_a_user_without_credentials_causes_a_warning(run, admin, secured):
    admin.create_token("mallory")
    for line in ("acl deny {} all --topic t", "quota set --for-user {} request_rate=1 --dry-run"):
        misspelled = run(line.format("malory"))
        assert misspelled.code == 0
        assert "'malory' has no password and no token" in misspelled.err
        assert "did you mean 'mallory'?" in misspelled.err
        for name in ("mallory", "User:mallory", "ANONYMOUS"):
            assert "warning" not in run(line.format(name)).err
    assert "warning" not in run("acl allow '*' read --topic t").err
    limiter = secured.token("limiter", ("ALTER_CONFIGS", "cluster"))
    unchecked = run("quota set --for-user malory request_rate=1 --dry-run", token=limiter)
    assert unchecked.code == 0
    assert "cannot check" in unchecked.err


@pytest.mark.parametrize(
    ("option", "warning"),
    [
        ("--write logs.", "for a prefix, write 'logs.*'"),
        ("--write 'logs..*'", "did you mean 'logs.*'?"),
        ("--read '.*'", "did you mean '*'?"),
        ("--group 'team-.*'", "did you mean 'team-*'?"),
        ("--group 'team-[ab]'", "not a regular expression"),
    ],
)
def test_a_kafka_prefix_or_a_regular_expression_causes_a_warning(run, option, warning):
    assert run(f"token create a {option} --dry-run").err.count(warning) == 1
    resource = option.replace("--write", "--topic").replace("--read", "--topic")
    assert warning in run(f"acl deny '*' all {resource} --dry-run").err


def test_a_saved_secret_is_private_and_survives_a_failed_command(run, admin, tmp_path):
    path = tmp_path / "secret"
    created = run(f"token create saved --save-to {path} --format json")
    token = path.read_text().strip()
    assert token not in str(created)
    assert "User:saved" in run("whoami", token=token).out
    assert run(f"user create saved --generate --save-to {path}")[:2] == (0, "")
    password = path.read_text()
    assert len(password) == 33
    assert not path.stat().st_mode & 0o077
    assert run(f"user create saved --generate --save-to {path}").code == 1
    assert path.read_text() == password
    assert run(f"user passwd saved --generate --save-to {path}").code == 0
    assert path.read_text() != password
    for unusable in (tmp_path, tmp_path / "missing" / "secret", "''"):
        assert run(f"token create wasted --save-to {unusable}").code == 2
    assert "wasted" not in [one.user for one in admin.list_tokens()]
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.parametrize(("mode", "warns"), [(0o644, True), (0o600, False)])
def test_a_secret_that_is_redirected_to_a_readable_file_causes_a_warning(
    run, tmp_path, mode, warns
):
    path = tmp_path / "token"
    with path.open("w") as file, redirect_stdout(file):
        path.chmod(mode)
        assert ("other users can read" in run("token create redirected").err) is warns
    assert path.read_text().startswith("mst_")


def test_commands_warn_about_a_cluster_without_security(run):
    with Cluster() as cluster:
        at = f"-b {cluster.bootstrap_servers}"
        notes = run(f"token create a --read t --dry-run {at}").err
        checked = run(f"acl check a read --topic t {at}")
    assert "does not check credentials" in notes
    assert "does not enforce ACLs" in notes
    assert checked.code == 1
    assert "does not enforce ACLs" in checked.err


def test_the_life_cycle_of_a_user(run, admin, tmp_path):
    assert run("user create alice --read 'logs.*'", stdin="first secret\n")[:2] == (0, "")
    assert "already exists" in run("user create alice --generate").err
    assert "did you mean 'alice'?" in run("user passwd alise --generate").err
    assert len(run("user passwd alice --generate").out.strip()) == 32
    (tmp_path / "password").write_text("second\r\n")
    assert run(f"user passwd alice --password-file {tmp_path}/password").code == 0
    admin.create_token("alice")
    assert ["alice", "yes", "1"] in [line.split() for line in run("user list").out.splitlines()]
    assert "alice and 1 token?" in run("user delete alice").err
    assert "allow User:alice READ on topic logs.*" in run("user delete alice --yes").err
    assert "alice" not in run("user list").out
    with pytest.raises(UnknownCredentialError):
        admin.delete_user("alice")


def test_a_new_user_inherits_only_the_denials_of_a_deleted_user(run, admin):
    token = run("token create kim --read salaries --group payroll").out.strip()
    run("acl deny kim all --topic secrets")
    run("acl allow '*' read --topic public")
    run("acl allow Kim read --topic salaries")
    assert len(json.loads(run("user delete kim --yes --format json").out)["deletedAcls"]) == 2
    assert run("user create kim --generate").code == 0
    assert run("acl check kim read --topic salaries").code == 1
    assert run("whoami", token=token).code != 0
    assert {(acl.principal, acl.permission) for acl in admin.list_acls()} == {
        ("User:kim", "DENY"),
        ("User:*", "ALLOW"),
        ("User:Kim", "ALLOW"),
    }


def test_removing_only_a_credential_keeps_the_grants_until_the_user_is_deleted(run, admin, secured):
    run("user create lee --generate --read salaries")
    admin.revoke_token(admin.create_token("lee").info.token_id)
    mechanisms = [security_pb.SCRAM_MECHANISM_SHA_256, security_pb.SCRAM_MECHANISM_SHA_512]
    removal = security_pb.AlterUserRequest(name="lee", deleted_mechanisms=mechanisms)
    secured.admin.security.AlterUser(removal)
    assert admin.check_access("User:lee", "READ", "TOPIC", "salaries")
    assert run("user delete lee --yes").code == 0
    assert admin.list_acls() == []
    assert "there is no user 'lee'" in run("user delete lee --yes").err


@pytest.mark.parametrize("name", ["*", "ANONYMOUS"])
def test_the_grants_for_everyone_cannot_be_deleted_as_a_user(run, admin, name):
    run(f"acl allow '{name}' read --topic public")
    assert "reserved" in run(f"user delete '{name}' --yes").err
    with pytest.raises(InvalidRequestError, match="reserved"):
        admin.delete_user(name)
    assert len(admin.list_acls()) == 1


def test_administrators_can_delete_themselves_and_learn_of_super_users(run):
    assert run("user delete me --yes", token=run("token create me --admin").out.strip()).code == 0
    run("token create root")
    assert "remove User:root from super.users" in run("user delete root --yes").err


@pytest.mark.parametrize("command", ["user create heir --generate", "token create heir"])
def test_a_new_credential_shows_every_grant_that_its_name_has(run, command):
    run("acl allow heir read --topic salaries --topic orders")
    notes = run(f"{command} --read orders --read more --dry-run").err
    assert "already has these permissions:\n  allow User:heir READ on topic orders" in notes
    quiet = run(f"{command} --quiet --format json")
    assert "allow User:heir READ on topic salaries" in quiet.err
    assert len(json.loads(quiet.out)["existingAcls"]) == 2


def test_the_sdk_shows_the_grants_that_a_new_credential_has(run, admin, caplog):
    run("acl deny scion read --topic secrets")
    run("acl allow other read --topic orders")
    grant = Acl("User:scion", "READ", "TOPIC", "salaries")
    [grant] = admin.create_acls([grant])
    with caplog.at_level("WARNING", "millstream"):
        for _ in range(2):
            admin.alter_user("scion", password="a long enough password")
    [warning] = (message for message in caplog.messages if "scion" in message)
    assert warning.endswith(str([grant]))
    assert admin.create_token("scion").existing_grants == (grant,)


def test_a_source_loses_the_grants_of_a_deleted_user(admin, secured):
    grant = Acl("User:pat", "READ", "TOPIC", "salaries")
    admin.create_acls([grant], source="shop")
    token = admin.create_token("pat")
    assert admin.delete_user("pat") == [token.info.token_id]
    listed = secured.admin.security.ListAcls(security_pb.ListAclsRequest())
    assert not listed.acls
    admin.create_acls([grant])
    assert admin.delete_acls([AclFilter()], source="shop") == []


def test_an_impossible_denial_is_rejected_and_a_stored_one_is_reported(run, admin, monkeypatch):
    denial = Acl("User:*", "READ", "TOPIC", "logs.shop, shop.orders", permission="DENY")
    with pytest.raises(InvalidRequestError, match="one ACL for each topic"):
        admin.create_acls([denial])
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("millstream_metadata.security.acls.can_name_topics", bool)
        admin.create_acls([denial])
    assert "1 denial matches no possible topic" in run("cluster health").out
    assert run("acl delete --topic 'logs.shop, shop.orders' --yes").code == 0
    assert "denial" not in run("cluster health").out
    assert "repeat the option" in run("acl deny '*' read --group a,b").err


def test_check_explains_each_decision_and_sets_the_exit_code(run):
    run("acl allow bob read --topic 'logs.*'")
    run("acl deny bob all --topic logs.pay")
    run("acl deny bob read --topic logs.shop --host 10.0.0.1")
    allowed = run("acl check bob read --topic logs.shop")
    assert allowed.code == 0
    assert "prefix 'logs.'" in allowed.out
    assert "only with --host" in allowed.err
    assert run("acl check bob read --topic logs.shop --host 10.0.0.1").code == 1
    denied = run("acl check bob read --topic logs.shop --topic logs.pay")
    assert denied.code == 1
    assert "deny User:bob ALL" in denied.out
    assert run("acl check bob read --cluster").code == 2
    assert run("acl check bob read --topic t", token="wrong").code == 2


def test_list_shows_what_applies_but_delete_matches_exactly(run, admin):
    run("acl allow carol read write --topic 'logs.*' --topic orders")
    run("acl allow '*' describe --topic '*'")
    assert len(json.loads(run("acl list carol --topic logs.shop --format json").out)) == 3
    assert run("acl delete carol --topic logs.shop --yes").code == 1
    asked = run("acl delete carol write")
    assert asked.code == 1
    assert asked.err.count("allow User:carol WRITE") == 2
    assert "deleted 1 ACL" in run("acl delete '*' --yes").err
    assert "deleted 2 ACLs" in run("acl delete carol write --yes").err
    assert [acl.operation for acl in admin.list_acls()] == ["READ", "READ"]


def test_quotas_are_set_listed_and_removed(run):
    run("quota set --for-user dave producer_byte_rate=1.5MB/s consumer-byte-rate=2MiB")
    run("quota set --default-user --client-id app search_percentage=50% request_rate=10/s")
    assert [line.split() for line in run("quota list").out.splitlines()[1:]] == [
        ["(default)", "app", "request_rate", "10/s"],
        ["(default)", "app", "search_percentage", "50%"],
        ["dave", "-", "consumer_byte_rate", "2MiB/s"],
        ["dave", "-", "producer_byte_rate", "1.5MB/s"],
    ]
    assert run("quota unset --for-user dave request_rate").code == 1
    run("quota unset --for-user dave consumer_byte_rate")
    run("quota unset --default-user --client-id app --all")
    assert json.loads(run("quota list --format json").out) == [
        {"user": "dave", "clientId": None, "limits": {"producer_byte_rate": 1_500_000}}
    ]


def test_dry_runs_change_nothing(run, admin):
    token = admin.create_token("erin").info.token_id
    admin.alter_user("erin", password="secret")
    admin.create_acls([Acl("User:erin", "read", "topic", "t")])

    def state():
        return admin.list_users(), admin.list_tokens(), admin.list_acls(), admin.list_quotas()

    before = state()
    for line in (
        "user create frank --admin",
        "user delete erin",
        "token create erin --write t",
        f"token revoke {token}",
        "acl deny erin alter --cluster",
        "acl delete erin",
        "quota set --for-user erin request_rate=1",
    ):
        assert "would" in run(f"{line} --dry-run --yes").err, line
    assert state() == before


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("token create a --write '*.logs'", "only be at the end"),
        ("token create a --group 'a*b'", "only be at the end"),
        ("token create a --read 'logs.[ab]'", "matches no topic"),
        ("token create a --read ''", "is empty"),
        ("token create '*' --admin", "reserved"),
        ("token create a --expires 0s", "greater than 0"),
        ("token create a --expires 3M", "ambiguous"),
        ("user create a", "no password"),
        ("user create a:b --generate", "cannot log in"),
        ("user create a --password secret", "no such option"),
        ("acl allow a raed --topic t", "did you mean read?"),
        ("acl deny a write --group g", "not an operation on a group"),
        ("acl deny 'team-*' read --topic t", "cannot be a pattern"),
        ("acl allow a read --topic t --host ''", "IP address"),
        ("acl allow a read", "name a resource"),
        ("acl delete --yes", "name a user"),
        ("acl delete '' --yes", "is empty"),
        ("acl check a read --topic 'logs.*'", "named resources"),
        ("quota set --for-user '' request_rate=1", "--default-user"),
        ("quota set --for-user a producer_byte_rate=1Mb/s", "1MB/s"),
        ("quota set --for-user a producer_rate=1", "did you mean producer_byte_rate?"),
        ("quota set request_rate=1", "--for-user"),
        ("quota set --user a request_rate=1", "--for-user"),
        ("user create a --save-to file", "needs --generate"),
    ],
)
def test_invalid_arguments_are_explained(run, line, message):
    """CVE-2026-44838: RabbitMQ interpreted a name as a pattern."""
    result = run(line)
    assert result.code == 2
    assert message in result.err


def test_admin_rejects_values_that_would_mean_everything_or_forever(admin):
    for call in (
        lambda: admin.delete_acls([AclFilter(principal="")]),
        lambda: admin.delete_acls([AclFilter(operation="unspecified")]),
        lambda: admin.create_token("a", lifetime_ms=0),
    ):
        with pytest.raises(InvalidRequestError):
            call()


@pytest.mark.parametrize("password", [b"hunter2\xff", "hunter2\udcff"])
def test_an_invalid_password_is_not_quoted(admin, password):
    with pytest.raises(InvalidRequestError) as caught:
        admin.alter_user("a", password=password)
    assert "hunter2" not in repr(caught.value)


def test_a_created_token_hides_its_secret(admin):
    token = admin.create_token("grace")
    assert token.secret not in repr(token)


def test_a_token_is_not_issued_again_after_a_lost_response(admin, monkeypatch):
    call_once = AsyncClient._call_once

    async def lose_response(*arguments):
        await call_once(*arguments)
        raise UnavailableError("the connection was lost", indeterminate=True)

    with monkeypatch.context() as patch:
        patch.setattr(AsyncClient, "_call_once", lose_response)
        with pytest.raises(UnavailableError):
            admin.create_token("heidi")
    assert [token.user for token in admin.list_tokens()].count("heidi") == 1
