"""A parser lets no user change or see the lines of another team."""

from contextlib import ExitStack

import pytest
from structlog.testing import CapturingLogger

from millstream import Admin, Parser, PermissionDeniedError, UnknownResourceError
from millstream.v1.broker_service_pb2 import PublishRequest
from millstream_server.cli.main import main
from millstream_server.logs.parsers.topic_parsers import decode_rule
from millstream_server.runtime.rpc import audit
from tests.security.secured import acl, secured_cluster

PATTERN = "<team>|<message>"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured"), 1) as running:
        for name in ("open", "secret"):
            running.create_topic(f"logs.{name}")
            record = {"value": f"{name}|hello".encode()}
            running.admin.broker.Publish(PublishRequest(topic=f"logs.{name}", records=[record]))
        yield running


@pytest.fixture(autouse=True)
def root(secured):
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        yield admin
        for info in admin.list_parsers():
            admin.delete_parser(info.name)


@pytest.fixture
def user(secured):
    with ExitStack() as stack:
        yield lambda name, *permissions: stack.enter_context(
            Admin(bootstrap_servers=secured.addresses, token=secured.token(name, *permissions))
        )


def parser(name, *topics):
    return Parser(name, topics=topics, pattern=PATTERN)


def test_a_parser_needs_alter_on_every_topic_that_it_could_ever_select(secured, user):
    ann = user(
        "ann", ("ALTER", "topic:logs.open"), ("ALTER", "topic:logs.a.*"), ("READ", "topic:*")
    )
    secured.add_acls(acl("ann", "ALTER", "topic:logs.a.audit", deny=True))
    for entry in (
        "@logs",
        "*",
        "logs.open*",
        "logs.ope?",
        "logs.[ab].x",
        "logs.a.*",
        "logs.secret",
    ):
        with pytest.raises(PermissionDeniedError, match="ALTER"):
            ann.create_parser(parser("wide", "logs.open", entry))
    with pytest.raises(PermissionDeniedError, match="@logs"):
        ann.create_parser(parser("default"))
    ann.create_parser(parser("narrow", "logs.open", "logs.a.web-*"))
    user("operator", ("ALTER", "topic:@logs")).create_parser(parser("default"))
    listed = [(info.name, info.updated_by, info.editable) for info in ann.list_parsers()]
    assert listed == [("default", "User:operator", False), ("narrow", "User:ann", True)]


def test_replacing_and_deleting_a_parser_need_alter_on_its_old_topics(user, root):
    root.apply_parsers(
        [parser("both", "logs.open", "logs.secret"), parser("hidden", "logs.secret")]
    )
    before = root.list_parsers()
    bob = user("bob", ("ALTER", "topic:logs.open"))
    for name in ("both", "hidden"):
        with pytest.raises(PermissionDeniedError) as denial:
            bob.apply_parsers([parser("new", "logs.open"), parser(name, "logs.open")])
        assert "secret" not in str(denial.value)
    with pytest.raises(PermissionDeniedError):
        bob.delete_parser("both")
    with pytest.raises(UnknownResourceError):
        bob.delete_parser("hidden")
    assert root.list_parsers() == before
    assert [info.parser for info in bob.list_parsers()] == [parser("both", "logs.open")]


def test_a_shipper_lists_the_parsers_of_its_future_topic(user, root):
    root.apply_parsers([parser("all", "@logs", "payroll"), parser("hidden", "logs.secret")])
    shipper = user("shipper", ("WRITE", "topic:logs.future"))
    [info] = shipper.list_parsers(topic="logs.future")
    assert info.parser == parser("all", "@logs")
    assert decode_rule(info.rule.encode()).name == "all"
    assert "payroll" not in info.rule
    with pytest.raises(PermissionDeniedError):
        shipper.list_parsers(topic="logs.secret")


def test_a_trial_shows_only_readable_lines_and_visible_parsers(user, root):
    root.create_parser(parser("hidden", "logs.secret"))
    reader = user("reader", ("READ", "topic:logs.open"))
    trial = reader.test_parser(parser("draft", "*"))
    assert [sample.text for sample in trial.samples] == ["open|hello"]
    with pytest.raises(PermissionDeniedError):
        reader.test_parser(parser("draft", "logs.secret"))
    trial = reader.test_parser(parser("draft", "logs.secret"), lines=["a|b"])
    assert (trial.matched_lines, trial.warnings) == (1, ())


def test_the_command_creates_a_parser_for_a_user_who_may_not_read(secured, root, capsys, caplog):
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)
    token = secured.token("blind", ("ALTER", "topic:logs.open"))
    command = ["parser", "create", "blind", "--topics", "logs.open", "--pattern", PATTERN]
    assert main([*command, "-b", secured.addresses[0], "-X", f"token={token}"]) == 0
    assert "permission READ" in capsys.readouterr().err
    assert root.describe_parser("blind").updated_by == "User:blind"


def test_changes_of_parsers_are_audited_even_if_they_are_denied(user, monkeypatch):
    carol = user("carol", ("ALTER", "topic:logs.open"))
    log = CapturingLogger()
    monkeypatch.setattr(audit, "_log", log)
    carol.create_parser(parser("mine", "logs.open"))
    with pytest.raises(PermissionDeniedError):
        carol.apply_parsers([parser("mine", "*")])
    carol.delete_parser("mine")
    created, denied, deleted = (call.kwargs for call in log.calls)
    assert (created["who"], created["topics"]) == ("carol", ["logs.open"])
    assert (denied["parsers"], denied["result"]) == (["mine"], "refused")
    assert (deleted["parser"], deleted["result"]) == ("mine", "done")


@pytest.mark.full
def test_ship_uses_parsers_with_only_the_permission_to_write(secured, root, tmp_path, capsys):
    secured.create_topic("shipped")
    root.create_parser(
        Parser("odd", topics=["shipped"], pattern="<time>~<message>", time_layout="%Hh%M %d.%m.%y")
    )
    (tmp_path / "token").write_text(secured.token("writer", ("WRITE", "topic:shipped")))
    (tmp_path / "a.log").write_text("12h34 31.01.25~paid\ntea\n")
    words = f"ship {tmp_path}/a.log --topic shipped --timezone UTC --state-dir {tmp_path}/state"
    login = ["-b", secured.addresses[0], "--token-file", f"{tmp_path}/token"]
    assert main([*words.split(), *login]) == 0
    printed = "".join(capsys.readouterr())
    assert "sent 1 record " in printed
    assert "--since 2025-01-31T12:34:00Z" in printed
