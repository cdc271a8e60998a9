"""Permissions for ``@logs``, and what users learn when permissions hide lines from them."""

import shlex
from contextlib import ExitStack

import pytest

import millstream
from millstream import Admin, AlertRule, SavedSearch
from millstream.v1.broker_service_pb2 import PublishRequest
from millstream.v1.search_service_pb2 import SearchRequest
from millstream_protocol.errors import Reason
from millstream_server.cli.main import main
from tests.security.secured import acl, error_from, secured_cluster
from tests.waiting import wait_until

LEFT_OUT = "Some log topics are left out, because {} does not have the permission READ on them."


def publish(client, topic):
    client.broker.Publish(PublishRequest(topic=topic, records=[{"value_text": "level=error"}]))


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"alerts.interval.ms": 200}
    with secured_cluster(tmp_path_factory.mktemp("secured"), 1, config) as running:
        for topic in ("logs", "logs.shop", "logs.secret", "orders"):
            running.create_topic(topic)
            publish(running.admin, topic)
        yield running


@pytest.fixture(scope="module")
def narrow(secured):
    return secured.token("narrow", ("READ", "topic:logs.shop"))


@pytest.fixture
def run(secured, capsys, monkeypatch):
    def run(line, token=secured.admin_token):
        monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", secured.addresses[0])
        monkeypatch.setenv("MILLSTREAM_TOKEN", token)
        capsys.readouterr()
        return main(shlex.split(line)), *capsys.readouterr()

    return run


@pytest.fixture
def admin_of(secured):
    with ExitStack() as stack:
        yield lambda token: stack.enter_context(
            Admin(bootstrap_servers=secured.addresses, token=token)
        )


def search(secured, token, *topics):
    """Return the topics of the hits, and the last warnings."""
    responses = list(secured.client(token).search.Search(SearchRequest(topics=topics)))
    found = {hit.topic for response in responses for hit in response.hits}
    return found, list(responses[-1].progress.warnings)


def test_a_token_for_logs_creates_writes_and_reads_every_log_topic_and_no_other(secured, run):
    token = run("token create both --read @logs --write @logs")[1].strip()
    client = secured.client(token)
    publish(client, "logs.new")
    assert error_from(lambda: publish(client, "orders")).reason is Reason.PERMISSION_DENIED
    found, warnings = search(secured, token, "@logs")
    assert found >= {"logs", "logs.shop", "logs.secret", "logs.new"}
    assert warnings == []
    assert search(secured, token, "*") == (
        found,
        [
            "No log topic is hidden. Only some other topics are left out, because User:both does "
            "not have the permission READ on them."
        ],
    )


def test_a_denial_of_logs_leaves_the_other_topics(secured, run):
    token = run("token create shop --read '*'")[1].strip()
    assert run("acl deny shop all --topic @logs")[0] == 0
    assert search(secured, token, "*") == ({"orders"}, [LEFT_OUT.format("User:shop")])


def test_the_acl_commands_explain_list_and_delete_rules_for_logs(run, narrow):
    run("acl allow carol read --topic @logs --topic orders")
    assert "READ on every log topic (@logs)" in run("acl check carol read --topic logs.shop")[1]
    assert run("acl check carol read --topic @logs")[0] == 0
    code, out, _ = run("acl check narrow read --topic @logs")
    assert code == 1
    assert "these log topics: logs, logs.*, otlp-logs, otlp-traces, syslog" in out

    run("acl deny carol read --topic logs.secret")
    assert (
        "deny User:carol READ on topic 'logs.secret'"
        in run("acl check carol read --topic @logs")[1]
    )
    listed = run("acl list carol --topic @logs")[1]
    assert "logs.secret" in listed
    assert "orders" not in listed
    assert "@logs" in run("acl list carol --topic logs.shop")[1]
    assert "@logs" in run("acl list carol --topic 'lo*'")[1]
    assert "@logs" not in run("acl list carol --topic orders")[1]
    assert "deleted 1 ACL" in run("acl delete carol --topic @logs --yes")[2]
    assert "deleted 2 ACLs" in run("acl delete carol --yes")[2]


@pytest.mark.parametrize(
    "command",
    [
        "search @logs",
        "search '*' absent",
        "search 'logs.*' --count",
        "search @logs --count-by level --every 1h",
        "search @logs --stats 'distinct(level)'",
        "fields @logs",
        "patterns @logs",
    ],
)
def test_a_command_says_once_that_it_leaves_out_topics_and_names_none(run, narrow, command):
    _, out, err = run(command, narrow)
    assert " ".join(err.split()).count(LEFT_OUT.format("User:narrow")) == 1
    assert "secret" not in out + err


def test_the_sdk_logs_and_returns_the_warning(secured, narrow, caplog):
    with millstream.search("@logs", bootstrap_servers=secured.addresses, token=narrow) as found:
        assert [hit.topic for hit in found] == ["logs.shop"]
        assert found.progress.warnings == (LEFT_OUT.format("User:narrow"),)
    assert caplog.messages.count(LEFT_OUT.format("User:narrow")) == 1


@pytest.mark.parametrize("pattern", ["logs.s*", "logs.sh*"])
def test_the_warning_cannot_be_used_to_guess_a_hidden_name(secured, narrow, pattern):
    assert search(secured, narrow, pattern) == ({"logs.shop"}, [])


def test_a_tail_warns_when_a_hidden_topic_appears(secured):
    secured.add_acls(acl("tailer", "READ", "topic:logs.later", deny=True))
    client = secured.client(secured.token("tailer", ("READ", "topic:@logs")))
    responses = client.search.Search(SearchRequest(topics=["@logs"], follow=True, limit=0))
    assert not next(one for one in responses if one.progress.following).progress.warnings
    secured.create_topic("logs.later")
    warnings = next(one.progress.warnings for one in responses if one.progress.warnings)
    responses.cancel()
    assert warnings == [LEFT_OUT.format("User:tailer")]


def test_a_rule_warns_that_its_owner_misses_topics_and_is_still_evaluated(admin_of, narrow):
    owner, warning = admin_of(narrow), LEFT_OUT.format("the rule's owner")
    [change] = owner.apply_alerts([AlertRule("quiet", "@logs", query="absent", above=0)])
    assert change.warnings.count(warning) == 1
    wait_until(lambda: owner.describe_alert("quiet").state == "ok")
    assert owner.describe_alert("quiet").warnings == (warning,)
    assert warning in owner.test_alert("quiet", since="1h").warnings


def test_a_saved_search_without_named_topics_is_shared_with_colleagues(secured, admin_of, narrow):
    def visible(user, *topics):
        token = secured.token(user, *(("READ", f"topic:{topic}") for topic in topics))
        return {search.name for search in admin_of(token).list_saved_searches()}

    admin_of(narrow).save_search(SavedSearch("all", "*"))
    admin_of(narrow).save_search(SavedSearch("logs", "@logs"))
    admin_of(narrow).save_search(SavedSearch("mixed", ["*", "logs.shop"]))
    admin_of(secured.admin_token).save_search(SavedSearch("official", "*"))
    assert visible("teammate", "logs.shop") == {"all", "logs", "mixed", "official"}
    assert visible("operator", "@logs") == {"all", "logs", "mixed", "official"}
    assert visible("other-team", "logs.secret") == {"official"}
    assert visible("nobody") == set()


def test_sql_sees_only_readable_topics_and_says_that_others_are_left_out(run, narrow):
    code, out, err = run("sql 'select distinct topic from logs'", narrow)
    assert (code, out) == (0, '{"topic":"logs.shop"}\n')
    assert "Some log topics are left out" in err
    assert run("sql 'describe logs' --topics logs.secret", narrow)[:2] == (2, "")


def test_only_a_reader_who_may_describe_a_blocking_transaction_learns_its_id(secured, run):
    secured.create_topic("held")
    reader = secured.token("held-reader", ("READ", "topic:held"))
    settings = {"bootstrap_servers": secured.addresses, "token": secured.admin_token}
    with (
        millstream.Producer(transactional_id="payroll", **settings) as stuck,
        millstream.Producer(**settings) as plain,
    ):
        stuck.begin_transaction()
        stuck.send_and_wait("held", "open", partition=0)
        plain.send_and_wait("held", "finished", partition=0)
        for command in ("search held", "consume held -e"):
            assert "the open transaction `payroll` hides" in run(command)[2]
            assert "the open transaction of producer " in run(command, reader)[2]
        stuck.abort_transaction()
