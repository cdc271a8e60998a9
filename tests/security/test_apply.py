"""``millstream cluster apply`` brings a cluster to the state that a file declares."""

import pytest

from millstream import AclFilter, Admin, NewTopic
from millstream_server.cli.main import main
from tests.security.secured import secured_cluster

DECLARATION = """
topics: [{name: NAME, partitions: 2, settings: {retention.ms: 2592000000, preallocate: false}}]
users: [{name: NAME, passwordFile: password}]
acls:
- {user: NAME, operations: [read, write], topics: ["logs.*"]}
- {user: NAME, operations: [all], topics: [logs.pay], permission: deny}
- {user: NAME, operations: [describe], cluster: true, host: "::1"}
"""


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secrets")) as secured:
        yield secured


@pytest.fixture(scope="module")
def admin(secured):
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        admin.create_topics([NewTopic("wide", 3)])
        yield admin


@pytest.fixture
def apply(secured, tmp_path, capsys, caplog, monkeypatch):
    monkeypatch.setenv("MILLSTREAM_TOKEN", secured.admin_token)
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def apply(text, *options, password="first", succeeds=True):
        (tmp_path / "password").write_text(password + "\n")
        (tmp_path / "file").write_text(text)
        words = ["cluster", "apply", str(tmp_path / "file"), "-b", secured.addresses[0], *options]
        code, notes = main(words), capsys.readouterr().err
        assert (code == 0) == succeeds, notes
        return notes

    return apply


def state(admin):
    topics = {topic.name: (len(topic.partitions), topic.configs) for topic in admin.list_topics()}
    return topics, admin.list_users(), admin.list_acls()


def test_a_dry_run_and_a_second_run_change_nothing(apply, admin):
    text, before = DECLARATION.replace("NAME", "ann"), state(admin)
    apply(text, "--dry-run")
    assert state(admin) == before
    apply(text)
    assert admin.check_access("User:ann", "WRITE", "TOPIC", "logs.shop")
    assert not admin.check_access("User:ann", "WRITE", "TOPIC", "logs.pay")
    applied = state(admin)
    assert apply(text) == "ann is up to date\nuser ann has the declared password\n"
    assert state(admin) == applied


def test_changes_are_applied_and_omitted_entries_stay(apply, admin, secured):
    apply(DECLARATION.replace("NAME", "bob"))
    notes = apply(
        "topics: [{name: bob, partitions: 4, settings: {retention.ms: -1}}]\n"
        "users: [{name: bob, passwordFile: password}]",
        password="second",
    )
    assert state(admin)[0]["bob"] == (4, {"retention.ms": "-1", "preallocate": "false"})
    assert len(admin.list_acls(AclFilter("User:bob"))) == 4
    assert "these ACLs are not declared" in notes
    with Admin(bootstrap_servers=secured.addresses, username="bob", password="second") as bob:
        assert bob.describe_caller().principal == "User:bob"


@pytest.mark.parametrize(
    ("rest", "message"),
    [
        ("- {name: wide, partitions: 2}", "cannot shrink"),
        ("- {name: wide, replicationFactor: 2}", "partition reassign"),
        ("- {name: new}", "the topic new 2 times"),
        ("- {name: other, replicas: 1}", "unknown field `replicas`"),
        ("- {", "while parsing"),
        ("users: [{name: eve, passwordFile: missing}]", "missing"),
        ("users: [{name: token, passwordFile: password}]", "cannot log in"),
        ("acls: [{user: eve, operations: [read]}]", "needs topics"),
        ("acls: [{user: eve, operations: [write], groups: [g]}]", "not an operation on a group"),
    ],
)
def test_a_mistake_in_the_file_is_reported_before_any_change(apply, admin, rest, message):
    before = state(admin)
    assert message in apply(f"topics:\n- {{name: new}}\n{rest}", succeeds=False)
    assert state(admin) == before
