"""``millstream cluster apply`` brings a cluster to the state that a file declares."""

import json

import pytest

from millstream import Acl, AclFilter, Admin, MillstreamError, NewTopic
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.security.secured import secured_cluster

DECLARATION = """
topics: [{name: NAME, partitions: 2, settings: {retention.ms: 30d, preallocate: false}}]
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
    notes = apply(text, "--dry-run")
    assert "user ann could be created" in notes
    assert "has no password" not in notes
    assert state(admin) == before
    apply(text)
    assert admin.check_access("User:ann", "WRITE", "TOPIC", "logs.shop")
    assert not admin.check_access("User:ann", "WRITE", "TOPIC", "logs.pay")
    applied = state(admin)
    assert "user ann exists; a dry run cannot check" in apply(text, "--dry-run")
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


def test_an_acl_of_an_unknown_user_causes_a_warning(apply):
    notes = apply("acls: [{user: shiper, operations: [read], topics: [wide]}]")
    assert "'shiper' has no password and no token" in notes


def test_a_default_of_fewer_than_three_replicas_causes_a_warning(apply):
    notes = apply("topics: [{name: implied}, {name: chosen, replicationFactor: 1}]")
    assert "warning: implied gets the replication factor 1" in notes
    assert "warning: chosen" not in notes


@pytest.mark.parametrize(
    ("rest", "message"),
    [
        ("- {name: wide, partitions: 2}", "cannot shrink"),
        ("- {name: wide, replicationFactor: 2}", "partition reassign"),
        ("- {name: new}", "the topic new 2 times"),
        ("- {name: other, replicas: 1}", "unknown field `replicas`"),
        ("topics: []", "line 3: duplicate key `topics`"),
        ("- {name: wide, settings: {segment.ms: 1, segment.ms: 2}}", "duplicate key `segment.ms`"),
        ("- {name: wide, settings: {retention.ms: 3M}}", "topic wide: retention.ms"),
        ("- {name: other, settings: {retension.ms: 1}}", "topic other: "),
        ("- {", "while parsing"),
        (f"source: {'x' * 1000}", "the source has more than"),
        ("- {name: other, settings: {retention.ms: 12:00:00}}", "must be a duration"),
        ("\n".join(f"- {{name: t{n}, partitions: 9000}}" for n in range(6)), "50000 is the limit"),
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


def test_a_long_password_or_too_many_acls_are_reported_before_any_change(apply, admin):
    before = state(admin)
    users = "topics: [{name: new}]\nusers: [{name: eve, passwordFile: password}]"
    assert "1024 bytes" in apply(users, password="x" * 1025, succeeds=False)
    names = [f"t{number}" for number in range(5_001)]
    acls = f"acls: [{{user: eve, operations: [read, write], topics: {names}}}]"
    assert "10002 ACLs" in apply(f"topics: [{{name: new}}]\n{acls}", succeeds=False)
    assert state(admin) == before


def test_a_file_can_have_more_acls_than_one_request(apply, admin):
    names = [f"t{number}" for number in range(1_001)]
    apply(f"acls: [{{user: many, operations: [read], topics: {names}}}]")
    assert len(admin.list_acls(AclFilter("User:many"))) == 1_001
    apply(f"source: many\nacls: [{{user: many, operations: [read], topics: {names}}}]")
    apply("source: many", "--yes")
    assert not admin.list_acls(AclFilter("User:many"))


def reading(user, *topics, source=None, denied=()):
    """A file that lets a user read some topics."""
    acls = [
        {"user": user, "operations": ["read"], "topics": names, "permission": permission}
        for permission, names in (("allow", topics), ("deny", denied))
        if names
    ]
    return json.dumps({"source": user if source is None else source, "acls": acls})


def topics_of(admin, user):
    return sorted(acl.resource_name for acl in admin.list_acls(AclFilter(f"User:{user}")))


def test_a_source_revokes_the_grants_that_it_has_adopted_and_now_omits(apply, admin):
    admin.create_acls([Acl("User:cy", "READ", "TOPIC", name) for name in ("old", "manual")])
    text = reading("cy", "old", "new", "kept", denied=["secret"])
    assert "adopted these ACLs:\n  allow User:cy READ on topic old\n" in apply(text)
    assert "these ACLs:" not in apply(text)
    text, before = reading("cy", "kept", "later"), state(admin)
    assert "would revoke these grants" in apply(text, "--dry-run")
    assert "would revoke 2 grants" in apply(text, "-q", succeeds=False)
    assert state(admin) == before
    notes = apply(text, "--yes")
    assert "`millstream acl delete`:\n  allow User:cy READ on topic manual\n" in notes
    assert "and stay:\n  deny User:cy READ on topic secret\n" in notes
    assert topics_of(admin, "cy") == ["kept", "later", "manual", "secret"]
    apply(text)
    apply(reading("cy"), "--yes")
    assert topics_of(admin, "cy") == ["manual", "secret"]


def test_a_file_without_a_source_lists_the_grants_that_it_lacks(apply, admin):
    apply(reading("di", "a", "b"))
    notes = apply(reading("di", "a", source=""), "--yes")
    assert "`millstream acl delete`:\n  allow User:di READ on topic b\n" in notes
    assert topics_of(admin, "di") == ["a", "b"]


def test_a_grant_stays_until_its_last_source_omits_it(apply, admin):
    for source in ("first", "second"):
        apply(reading("ed", "a", source=source))
    assert "another source declares them" in apply(reading("ed", source="first"))
    assert topics_of(admin, "ed") == ["a"]
    apply(reading("ed", source="second"), succeeds=False)
    apply(reading("ed", source="second"), "--yes")
    assert not topics_of(admin, "ed")


def test_a_source_forgets_a_grant_that_was_deleted(apply, admin):
    apply(reading("flo", "a"))
    admin.create_acls(admin.delete_acls([AclFilter("User:flo")]))
    apply(reading("flo"), "--yes")
    assert topics_of(admin, "flo") == ["a"]


def test_one_question_names_every_risk_of_a_file(apply, admin):
    apply(reading("gus", "a"))
    text = (
        "source: gus\ntopics: [{name: wide, settings: {retention.ms: 30}}]\n"
        "policies: [{name: all, topics: wide, drop: true}]"
    )
    before = state(admin)
    notes = apply(text, "-q", "--how-to-confirm=set a value", succeeds=False)
    question = notes.partition("millstream: ")[2]
    for risk in ("policy all: ", "wide: a retention limit", "allow User:gus READ on topic a"):
        assert risk in question
    assert question.endswith("Apply the file? Cannot ask without a terminal: set a value\n")
    assert state(admin) == before
    assert not admin.list_policies()


def test_a_file_with_a_source_applies_while_the_metadata_version_is_held(tmp_path, capsys, caplog):
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)
    with (
        Cluster(metadata_version_max=17) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        for topic in ("a", "b"):
            (file := tmp_path / "file").write_text(reading("hal", topic))
            assert main(["cluster", "apply", str(file), "-b", cluster.bootstrap_servers]) == 0
        notes = capsys.readouterr().err
        assert "revokes no grants before the cluster has metadata version 18" in notes
        assert "`millstream acl delete`:\n  allow User:hal READ on topic a\n" in notes
        with pytest.raises(MillstreamError, match="need metadata version 18"):
            admin.create_acls([Acl("User:hal", "READ", "TOPIC", "a")], source="hal")
