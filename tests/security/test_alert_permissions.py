"""No user gains access through another user's alert rule or saved search."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace

import pytest

from millstream import (
    Admin,
    AlertDestination,
    AlertRule,
    Dashboard,
    DashboardPanel,
    PermissionDeniedError,
    Producer,
    SavedSearch,
    UnknownResourceError,
)
from millstream.testing import Cluster
from millstream.v1 import alert_service_pb2 as pb
from millstream.v1.alert_service_pb2_grpc import AlertServiceStub
from millstream.v1.broker_service_pb2 import PublishRequest
from millstream_protocol.errors import Reason
from millstream_server.alerts.decisions import new_pattern
from millstream_server.alerts.evaluator import publisher, rule_runner
from millstream_server.cli.main import main
from tests.fakes.webhook import Webhook
from tests.security.secured import acl, error_from, secure_settings, secured_cluster
from tests.waiting import LIMIT_S, wait_until

FAST = {"alerts.interval.ms": 200}
OPEN, ALL_LOGS = ("READ", "topic:logs.open"), ("READ", "topic:logs.*")


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured"), 2, FAST) as running:
        for name in ("open", "secret"):
            running.create_topic(f"logs.{name}")
            record = {"value": f'{{"customer": "{name}"}}'.encode()}
            running.admin.broker.Publish(PublishRequest(topic=f"logs.{name}", records=[record]))
        yield running


@pytest.fixture(scope="module")
def root(secured):
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        yield admin


@pytest.fixture
def user(secured):
    with ExitStack() as stack:
        yield lambda name, *permissions: stack.enter_context(
            Admin(bootstrap_servers=secured.addresses, token=secured.token(name, *permissions))
        )


def rule(name, topics="logs.*"):
    return AlertRule(name, topics, above=0, group_by="customer", window_ms=3_600_000)


def customers(items):
    return {item.group["customer"] for item in items if item.group}


def wait_for_groups(admin, name, *expected):
    wait_until(lambda: customers(admin.describe_alert(name).firing) == set(expected))


def test_a_rule_counts_only_its_owners_topics_even_after_an_administrator_edits_it(user, root):
    ann = user("ann", OPEN)
    ann.create_alert(rule("anns"))
    root.apply_alerts([replace(rule("anns"), query="customer=*")])
    wait_for_groups(ann, "anns", "open")
    assert ann.describe_alert("anns").owner == "User:ann"
    with pytest.raises(PermissionDeniedError):
        ann.create_alert(rule("forbidden", "logs.secret"))
    assert customers(ann.test_alert("anns", since="1h").firings) == {"open"}


def test_a_rule_is_visible_only_with_all_its_topics_and_changed_only_by_its_owner(
    secured, user, root
):
    root.create_alert(rule("wide"))
    root.save_search(SavedSearch("wide", "logs.*"))
    secured.add_acls(acl("denied", "READ", "topic:logs.deleted", deny=True))
    colleague = user("colleague", ALL_LOGS)
    wait_for_groups(colleague, "wide", "open", "secret")
    wait_until(lambda: colleague.list_alert_history("wide"))
    assert colleague.list_saved_searches() == [SavedSearch("wide", "logs.*")]
    for change in (
        lambda: colleague.apply_alerts([rule("wide")], take_ownership=True),
        lambda: colleague.mute_alert("wide", 1000),
        lambda: colleague.forget_alert_groups("wide", {"service": "shop"}),
        lambda: colleague.delete_alert("wide"),
        lambda: colleague.save_search(SavedSearch("wide", "logs.open"), replace=True),
        lambda: colleague.delete_saved_search("wide"),
    ):
        with pytest.raises(PermissionDeniedError):
            change()
    for other in (user("narrow", OPEN), user("denied", ALL_LOGS)):
        assert "wide" not in [alert.name for alert in other.list_alerts()]
        assert other.list_alert_history("wide") == other.list_saved_searches() == []
        for call in (other.describe_alert, other.test_alert, other.delete_alert):
            with pytest.raises(UnknownResourceError):
                call("wide")


def test_a_reader_of_all_existing_log_topics_sees_definitions_but_no_results(user, root):
    root.create_alert(rule("default", "@logs"))
    root.create_alert(rule("mixed", ["@logs", "payments*"]))
    root.save_search(search := SavedSearch("default", "@logs"))
    wait_until(lambda: root.list_alert_history("default"))
    teammate, outsider = user("teammate", ALL_LOGS), user("outsider", OPEN)
    assert search in teammate.list_saved_searches()
    assert search not in outsider.list_saved_searches()
    assert not teammate.describe_alert("default").firing
    assert not teammate.list_alert_history("default")
    for reader, name in ((outsider, "default"), (teammate, "mixed")):
        with pytest.raises(UnknownResourceError):
            reader.describe_alert(name)
    root.delete_saved_search("default")


@pytest.mark.parametrize("name", ["narrowed", "reused"])
def test_the_results_of_a_rules_earlier_topics_stay_hidden(user, root, name):
    reader = user(name, OPEN)
    root.create_alert(rule(name, "logs.secret"))
    wait_until(lambda: customers(root.list_alert_history(name)))
    if name == "reused":
        root.delete_alert(name)
    (reader if name == "reused" else root).apply_alerts([rule(name, "logs.open")])
    assert "secret" not in repr(reader.describe_alert(name))
    wait_until(lambda: "open" in customers(reader.list_alert_history(name)))
    assert "secret" not in repr((reader.describe_alert(name), reader.list_alert_history(name)))


def test_an_administrator_without_read_cannot_see_or_redirect_results(user, root):
    operator = user("operator", ("ALTER", "cluster"))
    root.create_alert(rule("roots"))
    wait_until(lambda: operator.describe_alert("roots").state == "firing")
    assert not operator.describe_alert("roots").firing
    assert not operator.list_alert_history("roots")
    with pytest.raises(PermissionDeniedError, match="adopt"):
        operator.apply_alerts([replace(rule("roots"), query="password")])
    with pytest.raises(PermissionDeniedError, match="may not read"):
        operator.forget_alert_groups("roots", {"service": "shop"})
    operator.mute_alert("roots", 1000)


def test_only_administrators_add_destinations_and_only_readers_use_them(user, root, monkeypatch):
    monkeypatch.setattr(publisher, "_SAMPLES_S", LIMIT_S)
    reader, shipper = user("reader", OPEN), user("shipper", ("WRITE", "topic:logs.*"))
    notifying = replace(rule("notifying"), destinations="team")
    with Webhook() as webhook:
        root.apply_alerts([], [AlertDestination("team", "webhook", webhook.url)])
        with pytest.raises(PermissionDeniedError):
            reader.create_alert(rule("notifying"), webhook=webhook.url)
        with pytest.raises(PermissionDeniedError):
            shipper.create_alert(notifying)
        reader.create_alert(notifying)
        [request, *_] = wait_until(webhook.accepted)
        assert [sample["topic"] for sample in request.body["samples"]] == ["logs.open"]
        reader.delete_alert("notifying")
        root.delete_alert_destination("team")


def test_a_new_pattern_is_compared_only_with_errors_that_the_owner_may_read(
    secured, user, root, monkeypatch
):
    def log(topic, message, **fields):
        line = {"level": "error", "message": message, "trace_id": "a1" * 16} | fields
        record = {"value": json.dumps(line).encode()}
        secured.admin.broker.Publish(PublishRequest(topic=f"traced.{topic}", records=[record]))

    def lines(name):
        [request] = wait_until(lambda: webhook.accepted(rule=name, status="firing"))
        listed = request.body["samples"], request.body["consequences"]
        return [sorted((line["topic"], line["offset"]) for line in each) for each in listed]

    def wait_for_a_later_window():
        now_ms = time.time() * 1000
        wait_until(lambda: all((root.describe_alert(n).evaluated_ms or 0) > now_ms for n in owners))

    monkeypatch.setattr(publisher, "_SAMPLES_S", LIMIT_S)
    monkeypatch.setattr(rule_runner, "_READ_S", LIMIT_S)
    monkeypatch.setattr(rule_runner, "_READ_TRACES_S", LIMIT_S)
    monkeypatch.setattr(new_pattern, "WAIT_MS", 3_600_000)
    for name in ("open", "secret"):
        secured.create_topic(f"traced.{name}")
    owners = {"partial": user("partial", ("READ", "topic:traced.open")), "whole": root}
    with Webhook() as webhook:
        root.apply_alerts([], [AlertDestination("traced", "webhook", webhook.url)])
        for name, owner in owners.items():
            owner.create_alert(
                AlertRule(name, "traced.*", kind="new_pattern", destinations="traced")
            )
        wait_for_a_later_window()
        stack = 'Traceback (most recent call last):\n  File "api.py", line 3, in pay\nKeyError: 1'
        log("secret", "Failed", exception=stack)
        log("secret", "Card was declined")
        log("open", "Payment failed")
        log("open", "Responded", status=500)
        wait_for_a_later_window()
        wait_for_a_later_window()  # The first one may have been read before the last line.
        monkeypatch.setattr(new_pattern, "WAIT_MS", 0)
        assert lines("partial") == [[("traced.open", 0)], [("traced.open", 1)]]
        others = [("traced.open", 0), ("traced.open", 1), ("traced.secret", 1)]
        assert lines("whole") == [[("traced.secret", 0)], others]
        [firing] = owners["partial"].test_alert("partial", since="1h").firings
        assert firing.group == {"pattern": "Payment failed"}
        for name in owners:
            root.delete_alert(name)
        root.delete_alert_destination("traced")


def test_the_history_names_a_pattern_only_to_a_reader_of_its_lines(secured, user, root):
    def patterns(admin):
        events = admin.list_alert_history("worded")
        return [
            event.group["pattern"] for event in events if event.kind == "firing" and event.group
        ]

    secured.create_topic("worded")
    owner = user("worder", ("READ", "topic:worded"), ("READ", "topic:other"))
    owner.create_alert(AlertRule("worded", "worded", kind="new_pattern"))
    wait_until(lambda: root.describe_alert("worded").evaluated_ms)
    record = {"value": b"ERROR Disk is full"}
    secured.admin.broker.Publish(PublishRequest(topic="worded", records=[record]))
    wait_until(lambda: patterns(owner) == ["Disk is full"])
    secured.add_acls(acl("worder", "READ", "topic:worded", deny=True))
    wait_until(lambda: re.fullmatch("[0-9a-f]{16}", *patterns(owner)))
    root.delete_alert("worded")
    assert patterns(owner) == []
    wait_until(lambda: patterns(root) == ["Disk is full"])


def test_only_administrators_see_a_template_and_nobody_its_kept_secrets(user, root):
    def listed(admin):
        return next(known for known in admin.list_alert_destinations() if known.name == "own")

    with Webhook() as webhook:
        secrets = {"url": webhook.url, "headers": {"Token": "s3cret"}}
        root.apply_alerts([], [AlertDestination("own", "template", body_template="1", **secrets)])
        changed = replace(listed(root), body_template="{{rule}}")
        root.apply_alerts([], [changed])
        with pytest.raises(PermissionDeniedError):
            user("tester", OPEN).test_alert_destination("own")
        assert root.test_alert_destination("own") is None
    (request,) = webhook.requests
    assert (request.body, request.headers["Token"]) == ("millstream-test", "s3cret")
    assert (listed(root), bool(changed.url or changed.headers)) == (changed, False)
    assert not listed(user("onlooker", OPEN)).body_template
    root.delete_alert_destination("own")


def test_the_rule_of_a_deleted_user_fails_until_it_is_adopted(user, root):
    user("leaver", OPEN).create_alert(rule("orphan"))
    wait_until(lambda: root.list_alert_history("orphan"))
    root.delete_user("leaver")
    wait_until(lambda: "owner was deleted" in root.describe_alert("orphan").error)
    assert "resolved" not in {event.kind for event in root.list_alert_history("orphan")}
    namesake = user("leaver")
    assert "orphan" not in {alert.name for alert in namesake.list_alerts()}
    assert not namesake.list_alert_history()
    assert "owner was deleted" in root.describe_alert("orphan").error
    root.apply_alerts([rule("orphan")], take_ownership=True)
    wait_for_groups(root, "orphan", "open", "secret")

    root.delete_alert("orphan")
    assert not namesake.list_alert_history()
    user("leaver", ("READ", "topic:logs.other")).create_alert(rule("orphan"))
    assert not customers(namesake.list_alert_history())


def test_the_rule_of_a_user_without_credentials_fails(user, root):
    user("lapsed", OPEN).create_alert(rule("lapsed"))
    [token] = (token for token in root.list_tokens() if token.user == "lapsed")
    root.revoke_token(token.token_id)
    wait_until(lambda: "User:lapsed no longer has" in root.describe_alert("lapsed").error)


def test_adopting_keeps_the_alerts_only_for_a_reader_of_all_topics(user, root):
    def history(admin):
        return {(event.kind, *event.group.values()) for event in admin.list_alert_history("passed")}

    user("founder", OPEN).create_alert(rule("passed"))
    wait_for_groups(root, "passed", "open")
    root.apply_alerts([rule("passed")], take_ownership=True)
    wait_until(lambda: ("firing", "secret") in history(root))
    assert ("resolved", "open") not in history(root)

    heir = user("heir", OPEN, ("ALTER", "cluster"))
    heir.apply_alerts([rule("passed")], take_ownership=True)
    assert customers(wait_until(lambda: heir.describe_alert("passed").firing)) == {"open"}
    assert wait_until(lambda: history(heir)) == {("firing", "open")}


def test_of_two_users_who_create_a_name_on_different_brokers_only_one_succeeds(secured):
    stubs = [
        AlertServiceStub(secured.client(secured.token(f"racer{broker}", OPEN), broker))
        for broker in (0, 1)
    ]

    def create(stub, name):
        message = pb.AlertRule(name=name, topics=["logs.open"], kind=pb.ALERT_KIND_THRESHOLD)
        error = error_from(lambda: stub.ApplyAlerts(pb.ApplyAlertsRequest(rules=[message])))
        return error and error.reason

    with ThreadPoolExecutor() as pool:
        for number in range(5):
            assert set(pool.map(create, stubs, [f"race{number}"] * 2)) == {
                None,
                Reason.PERMISSION_DENIED,
            }


def test_a_rule_from_before_security_reports_its_anonymous_owner(tmp_path):
    with (
        Cluster(folder=tmp_path / "data", config=FAST) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        admin.create_topics(["logs.open"])
        admin.create_alert(AlertRule("early", "logs.*", kind="silence", window_ms=1000))
        wait_until(admin.list_alert_history)
    settings, token = secure_settings(tmp_path)
    settings |= {**FAST, "authentication.mode": "optional"}
    with (
        Cluster(folder=tmp_path / "data", config=settings) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers, token=token) as admin,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as anonymous,
    ):
        wait_until(lambda: "ANONYMOUS" in admin.describe_alert("early").error)
        with pytest.raises(UnknownResourceError):
            anonymous.delete_alert("early")


def test_one_command_adopts_everything_from_before_security(tmp_path, monkeypatch, capsys, caplog):
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def findings():
        return {finding.code: finding.text for finding in admin.describe_health().findings}

    def send(customer, **login):
        with Producer(bootstrap_servers=cluster.bootstrap_servers, **login) as producer:
            producer.send_and_wait("logs.open", f'{{"customer": "{customer}"}}')

    def adopt(*options):
        assert main(["alert", "adopt", "--all", "-b", cluster.bootstrap_servers, *options]) == 0
        return capsys.readouterr().err

    with (
        Cluster(folder=tmp_path / "data", config=FAST) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        admin.create_topics(["logs.open"])
        admin.apply_alerts([rule("first"), rule("second", "logs.open")])
        admin.save_search(SavedSearch("Errors", "*", "level=error"))
        admin.apply_dashboards([Dashboard("Shop", [DashboardPanel("All", "lines", "@logs")])])
        send("before")
        wait_until(lambda: len(admin.list_alert_history()) == 2)
        assert "ALERT_RULES_OWNERLESS" not in findings()
        assert main(["alert", "adopt", "--all", "-b", cluster.bootstrap_servers]) == 1
    settings, token = secure_settings(tmp_path)
    monkeypatch.setenv("MILLSTREAM_TOKEN", token)
    with (
        Cluster(folder=tmp_path / "data", config=settings | FAST) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers, token=token) as admin,
    ):
        wait_until(lambda: {alert.state for alert in admin.list_alerts()} == {"failing"})
        send("meanwhile", token=token)
        assert "would update search Errors" in adopt("--dry-run")
        assert "2 alert rules have no owner" in findings()["ALERT_RULES_OWNERLESS"]
        adopt()
        assert "ALERT_RULES_OWNERLESS" not in findings()
        items = [
            *admin.list_alerts(),
            *admin.list_saved_searches(),
            admin.describe_dashboard("Shop"),
        ]
        assert [item.owner for item in items] == ["User:millstream-admin"] * 4

        def events(name):
            history = admin.list_alert_history(name)
            return sorted((event.kind, *event.group.values()) for event in history if event.group)

        for name in ("first", "second"):
            wait_until(lambda name=name: ("firing", "meanwhile") in events(name))
            assert events(name) == [("firing", "before"), ("firing", "meanwhile")]
        assert "have an owner" in adopt()
