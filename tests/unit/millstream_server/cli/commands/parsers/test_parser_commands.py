"""``millstream parser`` against a cluster in the test's process."""

import json
import shlex

import pytest

from millstream import (
    Admin,
    AlertRule,
    InvalidRequestError,
    NewTopic,
    Parser,
    Policy,
    Producer,
)
from millstream.testing import Cluster
from millstream_server.catalog.limits import PARSERS_MAX
from millstream_server.cli.main import main

pytestmark = pytest.mark.slow

PATTERN = "<time>|<level>|<order>|<message>"
CREATE = f"create billing --where service=billing --pattern '{PATTERN}'"
LINES = ["2025-01-31 12:00:00|INFO|A-1|paid", "2025-01-31 12:00:01|BAD|A-2|declined", "starting"]


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics(["logs.shop"])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for line in LINES:
                for service in (b"billing", b"other"):
                    producer.send("logs.shop", line.encode(), headers=[("service", service)])
        yield cluster.bootstrap_servers


@pytest.fixture(autouse=True)
def admin(address, monkeypatch):
    # The search worker has a low priority, so a busy machine can delay it for long.
    monkeypatch.setattr("millstream_server.parser_service.trials._SEARCH_S", 90)
    with Admin(bootstrap_servers=address) as admin:
        yield admin
        for info in admin.list_parsers():
            admin.delete_parser(info.name)


@pytest.fixture
def run(address, tmp_path, capsys, caplog):
    """Run a command, in which FILE has ``text``."""
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def run(command, text="", *, succeeds=True, group="parser"):
        (tmp_path / "file").write_text(text)
        words = shlex.split(command.replace("FILE", str(tmp_path / "file")))
        code = main([group, *words, "-b", address])
        printed = "".join(capsys.readouterr())
        assert (code == 0) == succeeds, printed
        return printed

    return run


def test_a_trial_warns_that_a_topic_of_events_has_no_parsers(admin):
    admin.create_topics([NewTopic("tanks", configs={"search.mode": "events"})])
    trial = admin.test_parser(Parser("tanks", topics=["tanks"], pattern=PATTERN))
    assert "Searches apply no parser to `tanks`, which has `search.mode=events`." in trial.warnings


def test_create_and_test_show_fields_and_the_share_of_the_selected_lines(run):
    for printed in (run(CREATE), run("test billing --since 1h")):
        assert "  order    A-2\n" in printed
        assert "do not match:\n  starting\n" in printed
        assert "2 of 3 lines (66%)" in printed
        assert "unknown: 'BAD'" in printed
    assert "No lines were found" in run("test billing --until 1h", succeeds=False)
    assert "already exists" in run(CREATE, succeeds=False)
    assert "billing unchanged" in run(f"{CREATE} --replace")


def test_alter_and_delete_name_the_alert_rules_that_lose_a_field(run, admin):
    run(f"{CREATE} --topics 'logs.*'")
    rules = [
        AlertRule("orders", ["@logs"], statistic="distinct(order)", above=9),
        AlertRule("errors", ["logs.shop"], "level>=error", above=9),
        AlertRule("elsewhere", ["audit"], "order=7", above=9),
    ]
    admin.apply_alerts(rules)
    altered = run("alter billing --pattern '<time>|<level>|<id>|<message>'")
    deleted = run("delete billing --yes")
    for rule in rules:
        admin.delete_alert(rule.name)
    assert "alert rule `orders` uses `order`," in altered
    assert "alert rule `errors` uses `level`," in deleted
    assert (altered + deleted).count("alert rule") == 2


def test_alter_changes_only_the_given_options(run, admin):
    run(f"{CREATE} --timezone Europe/Paris")
    assert "BAD  (ERROR)" in run("alter billing --level BAD=error")
    run("alter billing --regex '(?P<word>.+)' --timezone '' --level ''")
    expected = Parser("billing", where="service=billing", regex="(?P<word>.+)")
    assert admin.describe_parser("billing").parser == expected


def test_a_parser_is_listed_described_and_deleted(run):
    assert "would create parser billing" in run(f"{CREATE} --dry-run")
    assert "No parsers" in run("list")
    run(CREATE)
    run("delete billing --dry-run")
    assert "time, level, order, message" in run("list --topic logs.future")
    assert "No parsers" in run("list --topic orders")
    assert PATTERN in run("describe billing")
    run("delete billing --yes")
    assert "there is no parser billing" in run("describe billing", succeeds=False)


def test_a_parser_can_precede_its_topics(run):
    assert "No topic matches `future`, `later.*`" in run(f"{CREATE} --topics future,later.*")
    assert "2 of 3 lines" in run("test billing --topics future,logs.shop")


def test_a_draft_is_tried_on_a_file_without_its_condition(run, admin):
    draft = f"test --where service=x --pattern '{PATTERN}' --file FILE --format json"
    trial = json.loads(run(draft, "\r\n".join([*LINES[:2], "WARN starting"] * 10_000)))
    assert (trial["testedLines"], trial["matchedLines"]) == (1000, 667)
    assert trial["samples"][0]["fields"]["message"] == "paid"
    assert admin.list_parsers() == []


def test_a_draft_is_compared_with_the_stored_parsers(run):
    run(CREATE)
    draft = "test wide --pattern '<first>|<rest>' --where"
    for source in ("", "--file FILE"):
        assert "`billing` also matches 2" in run(
            f"{draft} service=billing {source}", "\n".join(LINES)
        )
        assert "also matches" not in run(f"{draft} service=other {source}", "\n".join(LINES))


def test_lines_are_found_although_the_parser_replaces_the_field_of_its_condition(run):
    assert "2 of 3 lines" in run(CREATE.replace("<order>", "<service>"))


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ("create a", "one of --pattern"),
        ("create a --pattern '<a>' --regex b", "cannot be combined"),
        ("create a --nginx ''", "single quotes"),
        ("create 'a b' --pattern '<a> x'", "the name of a parser"),
        ("create a --regex '(?P<a>'", "parser a: "),
        ("create a --pattern '<a> x' --topics 'a b'", "topics: "),
        ("create a --pattern '<a> x' --topics __consumer_offsets", "is internal"),
        pytest.param(f"create a --pattern '<a>{'x' * 9000}'", "at most 8192 bytes", id="long"),
        ("alter a", "nothing to change"),
        ("alter a --where b=c", "there is no parser a"),
        ("test", "name a parser"),
        ("test a", "there is no parser a"),
        ("test --pattern '<a> x' --file FILE", "no lines to test"),
        ("test --pattern '<a> x' --file FILE --since 1h", "cannot be used with --file"),
    ],
)
def test_a_mistake_in_a_parser_command_is_explained(run, command, problem):
    assert problem in run(command, succeeds=False)


def test_cluster_apply_stores_parsers_and_changes_nothing_if_one_is_invalid(run, admin):
    file = f"parsers:\n- {{name: billing, pattern: '{PATTERN}', levels: {{3: error}}}}\n"
    invalid = "- {name: broken, regex: '('}\ntopics: [{name: new}]"
    assert "parser broken" in run("apply FILE", file + invalid, group="cluster", succeeds=False)
    assert "new" not in [topic.name for topic in admin.list_topics()]
    assert "would create parser billing" in run("apply FILE --dry-run", file, group="cluster")
    assert "parser billing created" in run("apply FILE", file, group="cluster")
    assert "parser billing unchanged" in run("apply FILE", file, group="cluster")
    assert admin.describe_parser("billing").parser.levels == {"3": "error"}


def test_the_number_and_the_total_size_of_parsers_are_limited(admin):
    admin.create_parser(Parser("first", pattern=PATTERN))
    with pytest.raises(InvalidRequestError, match=f"at most {PARSERS_MAX} parsers"):
        admin.apply_parsers(Parser(f"p{number}", pattern=PATTERN) for number in range(PARSERS_MAX))
    long = PATTERN + "x" * 1500
    with pytest.raises(InvalidRequestError, match="bytes of compiled parsers"):
        admin.apply_parsers(Parser(f"p{number}", pattern=long) for number in range(180))


def test_a_traceback_in_a_file_is_tested_with_its_entry(run):
    traceback = 'Traceback (most recent call last):\n  File "a.py", line 1, in pay\nKeyError: 7'
    text = f"{LINES[1]}\n{traceback}\n{LINES[0]}"
    assert "2 of 2 lines" in run(f"test --pattern '{PATTERN}' --level BAD=error --file FILE", text)


def test_ship_reports_an_exclusion_that_matches_nothing(run):
    command = "FILE --state-dir FILE.state --dry-run --exclude 'debug*,b.log'"
    assert "'debug*,b.log' matches none" in run(command, "tea\n", group="ship")


def test_a_change_that_affects_a_policy_is_shown_and_needs_a_confirmation(run, admin, request):
    admin.create_policy(Policy("paid", "@logs", where="order=A-1", drop=True))
    request.addfinalizer(lambda: admin.delete_policy("paid"))
    warning = "the policy `paid` would newly act on 1 of the newest 3 lines"
    assert warning in run(f"{CREATE} --dry-run")
    assert "pass --yes" in run(CREATE, succeeds=False)
    assert admin.list_parsers() == []
    assert warning in run(f"{CREATE} --yes")
    refusal = run("alter billing --pattern '<time>|<level>|<cart>|<message>'", succeeds=False)
    assert "the policy `paid` would no longer act on 1 of" in refusal
    assert admin.describe_parser("billing").parser.pattern == PATTERN
    assert "the policy `paid` would no longer act on 1 of" in run("delete billing --yes")
