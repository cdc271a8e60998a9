"""``millstream alert`` against a cluster in the test's process."""

import json
import re
import shlex
import time
from decimal import Decimal

import pytest

from millstream import (
    Admin,
    AlertRule,
    InvalidRequestError,
    MillstreamError,
    Producer,
    QuerySyntaxError,
    ResourceAlreadyExistsError,
    SavedSearch,
)
from millstream.testing import Cluster
from millstream_server.alerts.decisions import silence
from millstream_server.cli.main import main
from tests.fakes.webhook import Webhook
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

FILE = """
destinations:
- {name: chat, kind: slack, urlEnv: CHAT_URL}
- {name: pager, kind: alertmanager, urlFile: pager.url}
rules:
- {name: slow, topics: logs.*, stats: p95(ms), above: 0.5, by: "a,b", within: 1h1s, to: [chat]}
- {name: new, topics: ["@logs"], newPattern: true, query: x, labels: {tier: 1}, to: pager}
"""
QUIET = "- {name: quiet, topics: logs.shop, silence: true}\n"


@pytest.fixture(scope="module")
def webhook():
    with Webhook() as webhook:
        yield webhook


@pytest.fixture(scope="module")
def address(webhook):
    with Cluster(alerts_interval_ms=200) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics(["logs.shop"])
        yield cluster.bootstrap_servers


@pytest.fixture(autouse=True)
def admin(address):
    with Admin(bootstrap_servers=address) as admin:
        yield admin
        for alert in admin.list_alerts():
            admin.delete_alert(alert.name)
        for destination in admin.list_alert_destinations():
            admin.delete_alert_destination(destination.name)


@pytest.fixture
def run(address, webhook, tmp_path, capsys, caplog, monkeypatch):
    """Run a command, in which FILE has ``text``. No output may contain the webhook's URL."""
    monkeypatch.setenv("CHAT_URL", webhook.url)
    (tmp_path / "pager.url").write_text(webhook.url + "\n")
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def run(command, text="", *, succeeds=True, group="alert"):
        (tmp_path / "file").write_text(text.replace("$URL", webhook.url))
        command = command.replace("$URL", webhook.url).replace("FILE", str(tmp_path / "file"))
        code = main([group, *shlex.split(command), "-b", address])
        printed = "".join(capsys.readouterr())
        assert (code == 0) == succeeds, printed
        assert "s3cret" not in printed
        return printed

    return run


def names(admin):
    return [alert.name for alert in admin.list_alerts()]


def test_the_list_and_the_history_name_a_new_exception(run, address, admin):
    admin.create_topics(["logs.api"])
    run("create raised logs.api --new-pattern")
    stack = 'Traceback (most recent call last):\n  File "api.py", line 3, in pay\nKeyError: 1'
    with Producer(bootstrap_servers=address) as producer:
        producer.send("logs.api", json.dumps({"level": "error", "exception": stack}).encode())
    wait_until(lambda: "pattern=KeyError @ pay (api.py)" in run("history raised"))
    assert "raised: KeyError @ pay (api.py)" in run("list")
    admin.delete_topics(["logs.api"])


def test_a_rule_below_a_sum_is_created_tested_exported_and_applied(run, admin):
    run("create low logs.shop --stats 'sum(total)' --below 9007199254740993 --by shop")
    rule = admin.describe_alert("low").rule
    assert (rule.kind, rule.below, rule.above) == ("below", 2**53 + 1, None)
    assert "sum(total) < 9007199254740993 in 5m by shop" in run("describe low")
    assert "The rule would" in run("test low --since 1h --above 5")
    assert "The lowest value was 0." in run("test draft logs.shop --since 1h --below 1")
    exported = run("export")
    assert "below: 9007199254740993" in exported
    assert "rule low unchanged" in run("apply FILE", exported)
    assert "exactly one" in run("create both logs.shop --above 1 --below 5", succeeds=False)
    with pytest.raises(InvalidRequestError, match="other kinds cannot have it"):
        admin.apply_alerts([AlertRule("both", ["logs.shop"], above=1, below=5)])


def test_a_rule_with_below_waits_until_every_broker_can_evaluate_it():
    with (
        Cluster(metadata_version_max=17) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        with pytest.raises(MillstreamError, match="rules with below need metadata version 18"):
            admin.apply_alerts([AlertRule("low", ["logs.*"], below=1)])
        assert not admin.list_alerts()


def test_a_rule_is_created_fires_is_tested_muted_and_deleted(run, address, admin, webhook):
    admin.delete_topics(["logs.shop"])  # The test is repeated with small batches.
    admin.create_topics(["logs.shop"])
    create = "create checkout 'logs.*' 'service=shop level>=error' --above 10 --within 5m"
    assert (
        run(f"{create} --webhook $URL") == "destination webhook-1 created\nrule checkout created\n"
    )
    assert "--replace" in run(create, succeeds=False)
    with Producer(bootstrap_servers=address) as producer:
        for _ in range(11):
            producer.send("logs.shop", b'{"service": "shop", "level": "error"}')
    wait_until(lambda: webhook.accepted(rule="checkout", status="firing", count=11))
    wait_until(
        lambda: "checkout firing 11 count > 10 in 5m webhook-1" in " ".join(run("list").split())
    )
    wait_until(lambda: "firing" in run("history checkout"))
    assert "would have fired 1 time" in run("test checkout")
    assert "would not have fired" in run("test checkout --above 11 --since 1h")
    assert "service=shop" in run("test draft logs.shop --above 0 --by service --since 1h")
    run("mute checkout --for 2h --reason deploying")
    assert "webhook-1 unchanged\nrule checkout updated" in run(
        f"{create} --webhook $URL --label a=b --replace"
    )
    assert "deploying" in run("describe checkout")
    run("unmute checkout")
    assert json.loads(run("describe checkout --format json"))["mutedUntilMs"] is None
    assert "checkout" in run("destination delete webhook-1 -y", succeeds=False)
    run("delete checkout -y")
    assert "No alert rules" in run("list")


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("create a logs.shop", "exactly one of --above"),
        ("create a logs.shop --above 1 --silence", "exactly one of --above"),
        ("create 'logs.*' error --above 1", "the first argument is a name"),
        ("create a logs.shop '(' --above 1 --webhook $URL", "rule a: query: "),
        ("create a logs.shop --above 1 --within 5", "--within"),
        ("create a logs.shop --above 1 --for 5", "--for"),
        ("create a logs.shop --above 1 --keep-firing -1m", "--keep-firing"),
        ("create a logs.shop --above 1 --to oncal", "no destination oncal"),
        ("create a logs.shop --above 1 --to $URL", "--to takes names"),
        ("create a logs.shop --above 1 --slack ''", "is empty"),
        ("destination create $URL --slack $URL", "the name of a destination"),
        ("create a logs.shop --above 1 --slack $URL --sender a@b.test", "--sender needs --email"),
        ("destination create a --email smtp://127.0.0.1:2525 --sender a@b.test", "recipient"),
        ("destination create a --template $URL --body '{{sumary}}'", "unknown placeholder"),
        ("destination create a --template $URL --body 1 --header 'A: s3cret=='", "NAME=VALUE"),
        ("destination create a --template $URL --body 1 --header a=1 --header A=2", "same name"),
        ("destination test $URL", "there is no destination"),
        ("test a 'log.*' --silence", "no topic matches"),
        ("history typo", "there is no alert rule typo"),
    ],
)
def test_a_mistake_is_explained_and_stores_nothing(run, admin, command, message):
    assert message in run(command, succeeds=False)
    assert names(admin) == admin.list_alert_destinations() == []


def test_delays_and_reminders_are_stored_shown_and_exported(run, admin):
    run("create a logs.shop x --above 1 --for 1h1s --keep-firing 10m --remind 4h")
    rule = admin.describe_alert("a").rule
    assert (rule.for_ms, rule.keep_firing_ms, rule.remind_ms) == (3_601_000, 600_000, 14_400_000)
    assert "count > 1 in 5m, for 1h, keep firing 10m" in " ".join(run("list").split())
    assert "every 4h" in run("describe a")
    assert "would not have fired" in run("test a --for 0 --keep-firing 1m --since 1h")
    exported = run("export")
    assert "  for: 3601000ms\n  keepFiring: 10m\n  remind: 4h\n" in exported
    assert "rule a unchanged" in run("apply FILE", exported)
    run("apply FILE", exported.replace("3601000ms", "0"))
    assert admin.describe_alert("a").rule.for_ms == 0
    assert "for:" not in run("export")


def test_the_options_that_a_backtest_suggests_can_be_pasted(run, admin, address):
    admin.create_topics(["flaps"])
    with Producer(bootstrap_servers=address) as producer:
        for minutes in range(50, 10, -2):
            producer.send("flaps", "x", timestamp_ms=int(time.time() - minutes * 60) * 1000)
    command = "test draft flaps --above 0 --within 1m --since 1h"
    printed = run(command)
    assert "would have fired 20 times" in printed
    options = re.search(r"it would have fired 1 time:\n(.*)", printed)[1]
    assert "The rule would have fired 1 time" in run(f"{command} {options}")


def test_a_group_that_waits_for_its_delay_is_shown_as_pending(run, admin, address):
    run("create a logs.shop waiting --above 0 --by host --for 1h")
    with Producer(bootstrap_servers=address) as producer:
        producer.send("logs.shop", "host=web1 msg=waiting")
    [pending] = wait_until(lambda: admin.describe_alert("a").pending)
    assert pending.group == {"host": "web1"}
    assert "ok (1 pending)" in run("list")
    assert re.search(r"(?i)pending since.*\n.*host=web1", run("describe a"))


def test_a_rule_without_topics_or_destinations_gets_warnings(run):
    printed = run("create a 'log.*' --above 1")
    assert "notifies nobody" in printed
    assert "No topic matches 'log.*'" in printed


def test_a_destination_is_tested_and_its_url_is_replaced(run, webhook):
    with Webhook() as broken:
        broken.status = 404
        run(f"destination create team --webhook {broken.url}")
        assert "404" in run("destination test team", succeeds=False)
    run("destination create team --webhook @FILE --replace", "$URL\n")
    run("destination test team")
    assert webhook.accepted(kind="test")
    assert "team  webhook" in run("destination list")


def test_a_template_takes_its_body_and_a_header_from_files(run, webhook, tmp_path):
    (tmp_path / "token").write_text("Bearer s3cret\n")
    options = (
        f"--template $URL --body @FILE --header Authorization=@{tmp_path}/token --header A=b=c"
    )
    run(f"destination create own {options}", '{"title": "{{rule}}"}\n')
    run("destination test own")
    [sent] = webhook.accepted(title="millstream-test")
    assert (sent.headers["Authorization"], sent.headers["A"]) == ("Bearer s3cret", "b=c")
    [listed] = json.loads(run("destination list --format json"))
    assert listed["body"] == '{"title": "{{rule}}"}'


def test_each_setting_goes_only_to_the_destination_whose_kind_has_it(run, admin):
    mail = "--email smtp://127.0.0.1:2525 --recipient a@b.test,c@b.test --sender d@b.test"
    run(f"create a logs.shop x --above 1 {mail} --teams $URL --google-chat $URL --discord $URL")
    recipients = {each.kind: each.recipients for each in admin.list_alert_destinations()}
    expected = {"email": ("a@b.test", "c@b.test"), "teams": (), "google_chat": (), "discord": ()}
    assert recipients == expected
    assert "d@b.test" in run("destination list --format wide")


def test_a_file_declares_the_settings_of_destinations(run, webhook, tmp_path, monkeypatch):
    monkeypatch.setenv("TOKEN", "s3cret")
    (tmp_path / "body.json").write_text('{"declared": "{{rule}}"}')
    text = """
destinations:
- {name: mail, kind: email, url: "smtp://127.0.0.1:2525", recipients: a@b.test, sender: c@b.test}
- name: own
  kind: template
  urlEnv: CHAT_URL
  bodyFile: body.json
  contentType: application/vnd.shop+json
  headers: [{name: Token, valueEnv: TOKEN}]
"""
    run("apply FILE", text)
    assert run("apply FILE", text).count(" unchanged\n") == 2
    run("destination test own")
    [sent] = webhook.accepted(declared="millstream-test")
    assert sent.headers["Token"] == "s3cret"
    assert sent.headers.get_content_type() == "application/vnd.shop+json"
    without_value = text.replace(", valueEnv: TOKEN", "")
    assert "value, valueEnv and valueFile" in run("apply FILE", without_value, succeeds=False)


def test_a_file_is_applied_once_and_prunes_only_its_own_rules(run, admin):
    assert "would create rule slow" in run("apply FILE --dry-run", FILE)
    assert names(admin) == []
    run("create manual logs.shop --above 100")
    run("apply FILE", "source: other\nrules: [{name: other, topics: logs.shop, above: 100}]")
    run("apply FILE", FILE + QUIET)
    assert run("apply FILE", FILE).count(" unchanged\n") == 4
    assert "would delete rule quiet" in run("apply FILE --prune --dry-run", FILE)
    assert "rule quiet deleted" in run("apply FILE --prune", FILE)
    assert names(admin) == ["manual", "new", "other", "slow"]
    assert run("apply FILE", run("export")).count(" unchanged\n") == 4
    assert "can still prune" not in run("apply FILE", run("export"))
    assert "can still prune" in run("apply FILE --prune --dry-run", run("export"))
    run("apply FILE --prune", "rules: []")
    assert names(admin) == ["manual", "other"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (FILE + "- {name: a, topics: b, above: 1, query: '('}", "rule a: query: "),
        (FILE + "- {name: a, topics: b, abov: 1}", "unknown field `abov`"),
        (FILE + "- {name: a, topics: b, new_pattern: true}", "above, below, silence, newPattern"),
        ("rule: []", "the valid keys are source, destinations, rules"),
        (FILE + "- {name: a, topics: b}", "exactly one of above"),
        (FILE + "- {name: a, topics: b, above: 1, to: '$URL'}", "the name of a destination"),
        (FILE + "- {name: a, above: 1}", "rule a needs topics"),
        (FILE + "- {name: a, lag: 1m, within: 1h}", "cannot have within"),
        (FILE + QUIET * 2, "declared 2 times"),
        (FILE + "rules: []", "duplicate key"),
        (FILE.replace("CHAT_URL", "UNSET_URL"), "environment variable UNSET_URL"),
        (FILE.replace("pager.url", "'$URL'"), "in place of the file"),
        (FILE.replace("urlEnv: CHAT_URL", "url: '$URL"), "line "),
        ("", "file is empty"),
    ],
)
def test_a_file_with_one_mistake_changes_nothing(run, admin, text, message):
    assert message in run("apply FILE", text, succeeds=False)
    assert names(admin) == admin.list_alert_destinations() == []


def test_the_file_of_a_cluster_creates_topics_before_its_rules(run, admin):
    text = "topics: [{name: fresh}]\nalerts: {rules: [{name: a, topics: fresh, above: 1}]}"
    assert "no topic" not in run("apply FILE", text, group="cluster")
    misspelt = text.replace("above", "abov")
    assert "keys are name, topics" in run("apply FILE", misspelt, succeeds=False, group="cluster")
    assert "rule a deleted" in run("apply FILE", "alerts: {prune: true}", group="cluster")


def test_the_sdk_saves_searches_and_raises_specific_errors(admin):
    search = SavedSearch("Slow paths", "@logs", "ms>500", since="1h", view="tab=chart")
    admin.save_search(search)
    with pytest.raises(ResourceAlreadyExistsError):
        admin.save_search(search)
    assert admin.list_saved_searches() == [search]
    admin.delete_saved_search(search.name)
    assert admin.list_saved_searches() == []
    with pytest.raises(QuerySyntaxError):
        admin.create_alert(AlertRule("a", "logs", "(", above=1))
    with pytest.raises(InvalidRequestError, match="window_ms"):
        admin.create_alert(AlertRule("a", "logs", above=1, window_ms="5m"))


def test_describe_names_the_command_that_forgets_a_silent_service(run, admin, address, monkeypatch):
    monkeypatch.setattr(silence, "LATE_MS", 500)
    admin.create_topics(["retired"])
    run("create quiet retired --silence --by service --within 1s")
    run("create errors retired --above 9 --by service")
    wait_until(lambda: admin.describe_alert("quiet").evaluated_ms)
    with Producer(bootstrap_servers=address) as producer:
        producer.send_and_wait("retired", b'{"service": "shop"}')
    wait_until(lambda: admin.describe_alert("quiet").firing)
    assert "millstream alert forget quiet service=VALUE" in run("describe quiet")
    for arguments, error in {
        "quiet shop": "FIELD=VALUE",
        "quiet service=mail service=shop": "only once",
        "quiet host=shop": "fields of the rule quiet: service",
        "quiet service=mail": "expects no such group",
        "errors service=shop": "not a silence or below rule",
    }.items():
        assert error in " ".join(run(f"forget {arguments}", succeeds=False).split())
    assert "would make" in run("forget quiet service=shop --dry-run")
    assert "forgot 1 group" in run("forget quiet service=shop")
    assert not admin.describe_alert("quiet").firing


@pytest.mark.parametrize("above", ["9007199254740993", "0.10000000000000000001", f"1{'0' * 23}"])
def test_a_threshold_keeps_its_digits_in_options_and_files(run, admin, above):
    run(f"create a logs.shop --stats sum(n) --above {above}")
    assert Decimal(str(admin.describe_alert("a").rule.above)) == Decimal(above)
    assert "rule a unchanged" in run("apply FILE", run("export").replace("'", ""))
    assert "rule a unchanged" in run("apply FILE", run("export"))
    shown = json.loads(run("describe a --format json"), parse_float=str)
    assert Decimal(shown["rule"]["above"]) == Decimal(above)
