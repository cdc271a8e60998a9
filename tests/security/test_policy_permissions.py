"""A policy lets no user remove, change or see the lines of another team."""

from contextlib import ExitStack

import pytest
from structlog.testing import CapturingLogger

from millstream import Admin, Parser, PermissionDeniedError, Policy, UnknownResourceError
from millstream.v1.broker_service_pb2 import PublishRequest
from millstream_server.runtime.rpc import audit
from tests.security.secured import acl, secured_cluster


def publish(secured, name, text):
    request = PublishRequest(topic=f"logs.{name}", records=[{"value": text.encode()}])
    secured.admin.broker.Publish(request)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured"), 1) as running:
        for name in ("open", "secret"):
            running.create_topic(f"logs.{name}")
            publish(running, name, f"mail to {name}@example.org")
        yield running


@pytest.fixture(autouse=True)
def root(secured):
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        yield admin
        for info in admin.list_policies():
            admin.delete_policy(info.name)


@pytest.fixture
def user(secured):
    with ExitStack() as stack:
        yield lambda name, *permissions: stack.enter_context(
            Admin(bootstrap_servers=secured.addresses, token=secured.token(name, *permissions))
        )


def drop(name, *topics):
    return Policy(name, topics, where="noise", drop=True)


def test_a_policy_needs_alter_on_every_topic_that_it_could_ever_select(secured, user):
    ann = user("ann", ("ALTER", "topic:logs.open"), ("ALTER", "topic:logs.a.*"))
    secured.add_acls(acl("ann", "ALTER", "topic:logs.a.audit", deny=True))
    for entry in ("@logs", "*", "logs.open*", "logs.a.*", "logs.secret"):
        with pytest.raises(PermissionDeniedError, match="ALTER"):
            ann.create_policy(drop("wide", "logs.open", entry))
    ann.create_policy(drop("narrow", "logs.open", "logs.a.web-*"))
    user("operator", ("ALTER", "topic:@logs")).create_policy(drop("all", "@logs"))
    listed = [(info.name, info.updated_by, info.editable) for info in ann.list_policies()]
    assert listed == [("all", "User:operator", False), ("narrow", "User:ann", True)]


def test_replacing_and_deleting_a_policy_need_alter_on_its_old_topics(user, root):
    root.apply_policies([drop("both", "logs.open", "logs.secret"), drop("hidden", "logs.secret")])
    before = root.list_policies()
    bob = user("bob", ("ALTER", "topic:logs.open"))
    for name in ("both", "hidden"):
        with pytest.raises(PermissionDeniedError) as denial:
            bob.apply_policies([drop("new", "logs.open"), drop(name, "logs.open")])
        assert "secret" not in str(denial.value)
    with pytest.raises(PermissionDeniedError):
        bob.delete_policy("both")
    with pytest.raises(UnknownResourceError):
        bob.delete_policy("hidden")
    assert root.list_policies() == before
    assert [info.policy for info in bob.list_policies()] == [drop("both", "logs.open")]


def test_counts_and_previews_cover_only_the_topics_of_the_caller(secured, user, root):
    root.create_policy(drop("all", "@logs"))
    for name in ("open", "secret", "secret"):
        publish(secured, name, "noise")
    reader = user("reader", ("READ", "topic:logs.open"))
    assert [admin.describe_policy("all").affected_lines for admin in (root, reader)] == [3, 1]
    preview = reader.test_policy(Policy("draft", "*", mask="email"))
    assert [example.original for example in preview.examples] == ["mail to open@example.org"]
    assert (preview.tested_lines, preview.affected_lines) == (1, 1)
    with pytest.raises(PermissionDeniedError):
        reader.test_policy(Policy("draft", "logs.secret", mask="email"))


def test_only_a_reader_of_all_its_topics_can_compute_the_hashes_of_a_policy(user, root):
    policy = Policy("mail", ["logs.open", "logs.secret"], mask="email", hash=True)
    root.create_policy(policy)
    replacement = root.hash_value("mail", "ann@example.org")
    guesser = user("guesser", ("READ", "topic:logs.open"))
    with pytest.raises(PermissionDeniedError):
        guesser.hash_value("mail", "ann@example.org")
    visible = guesser.describe_policy("mail").policy
    [example] = guesser.test_policy(visible, lines=["ann@example.org"]).examples
    assert example.masked.startswith("MASKED-mail-")
    assert example.masked != replacement


def test_changes_are_audited_without_the_values_that_they_name(user, monkeypatch):
    carol = user("carol", ("ALTER", "topic:logs.open"), ("READ", "topic:logs.open"))
    log = CapturingLogger()
    monkeypatch.setattr(audit, "_log", log)
    carol.create_policy(Policy("mine", "logs.open", mask_regexes="s3cret", hash=True))
    with pytest.raises(PermissionDeniedError):
        carol.apply_policies([drop("mine", "*")])
    carol.hash_value("mine", "s3cret")
    carol.delete_policy("mine")
    created, denied, hashed, deleted = (call.kwargs for call in log.calls)
    assert (created["who"], created["topics"]) == ("carol", ["logs.open"])
    assert (denied["policies"], denied["result"]) == (["mine (drop)"], "refused")
    assert (hashed["policy"], deleted["policy"], deleted["result"]) == ("mine", "mine", "done")
    assert "s3cret" not in str(log.calls)


def test_dropped_errors_are_reported_only_for_the_topics_of_the_caller(secured, user, root):
    root.apply_policies([drop("open", "logs.open"), drop("wide", "@logs")])
    for name in ("open", "secret"):
        publish(secured, name, "ERROR noise")
    monitor = user("monitor", ("DESCRIBE", "cluster"), ("DESCRIBE", "topic:logs.open"))
    for admin, names in ((root, {"open", "wide"}), (monitor, {"open"})):
        findings = admin.describe_health().findings
        texts = [finding.text for finding in findings if finding.code == "POLICY_DROPS_ERRORS"]
        assert {text.split("`")[1] for text in texts} == names
        assert {info.name for info in admin.list_policies() if info.risks} == names


def test_a_preview_reveals_no_hidden_policy_or_parser(user, root):
    root.create_policy(Policy("hidden", "logs.secret", mask_regexes="s3cret"))
    root.apply_parsers([Parser("hidden", topics=["logs.secret"], regex=r"(?P<name>\w+)@")])
    draft = Policy("hidden", "*", mask="email")
    tester = user("tester", ("READ", "topic:logs.open"))
    for lines in (None, ["ann@example.org"]):
        for admin, count in ((root, 2), (tester, 0)):
            preview = admin.test_policy(draft, lines=lines)
            texts = [*preview.warnings, *preview.risks]
            assert sum("hidden" in text or "s3cret" in text for text in texts) == count
    root.delete_parser("hidden")
