"""A preview warns about the parsers that a mask would break, and about its other mistakes."""

import json
from itertools import count

import pytest

from millstream import Admin, NewTopic, Parser, Policy, Producer
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.policies.mask_checks import parsers

pytestmark = pytest.mark.slow

TILLS = r"^(?P<client>[\d.]+) (?P<level>\w) (?P<order>\d+)"
SALE = "203.0.113.7 E 17"
LOST = "`client`, `level`, `order`"
NUMBERS = count()


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture(scope="module")
def admin(address):
    with Admin(bootstrap_servers=address) as admin:
        yield admin


@pytest.fixture
def topic(admin):
    return admin.create_topics([NewTopic(f"logs.{next(NUMBERS)}", 1)])[0].name


def send(address, topic, lines, service="till"):
    with Producer(bootstrap_servers=address) as producer:
        for line in lines:
            producer.send(topic, line, headers={"service": service})


@pytest.mark.parametrize(
    ("definition", "line", "fields"),
    [
        ({"regex": TILLS}, SALE, LOST),
        ({"regex": f"(?i){TILLS}$"}, f"{SALE}\n  at pay()", LOST),
        ({"regex": TILLS}, json.dumps({"log": f"{SALE}\n", "stream": "stdout"}), LOST),
        ({"regex": TILLS + r"(?: \w+=\d+)?" * 90}, SALE, LOST),
        ({"regex": r"^[\d.]+ (?P<level>\w) "}, SALE, "`level`"),
        ({"regex": r"(?P<client>[\d.]+)", "where": "service=till"}, SALE, "`client`"),
        ({"pattern": "<client>-<order>"}, "203.0.113.7-17", "`client`, `order`"),
        ({"pattern": "<order>|<_>", "where": "peer=203.*"}, "17| peer=203.0.113.7", "`order`"),
        ({"pattern": "<client> E <order>"}, SALE, None),
        ({"regex": r"^(?P<order>\d+)\|(?P<message>.*)"}, "17|from 203.0.113.7", None),
    ],
)
def test_a_broken_parser_is_named_even_if_its_lines_are_rare(
    admin, address, topic, monkeypatch, definition, line, fields
):
    monkeypatch.setattr(parsers, "_COMPARED_LINES_MAX", 5)
    admin.apply_parsers([Parser("tills", topics=[topic], **definition)])
    others = ["level=info client=198.51.100.1 order=3"] * 100
    send(address, topic, [line])
    send(address, topic, others, service="shop")
    policy = Policy("p", topic, mask=["ip-address", "email"])
    for trial in (admin.test_policy(policy), admin.test_policy(policy, lines=[*others, line])):
        assert trial.risks == ()
        assert len(trial.warnings) == bool(fields)
        for warning in trial.warnings:
            assert "would break the parser `tills`" in warning
            assert f"fields: {fields}." in warning


def test_a_mask_of_a_parsers_field_is_checked_within_its_condition(admin, address, topic):
    admin.apply_parsers([Parser("tills", topics=[topic], regex=TILLS)])
    send(address, topic, [SALE])
    for where, is_broken in (("order=17 OR order=18", True), ("order=18", False)):
        trial = admin.test_policy(Policy("p", topic, where=where, mask_fields="client"))
        assert any("break the parser `tills`" in each for each in trial.warnings) == is_broken


def test_given_lines_are_checked_against_the_parsers_of_future_topics(admin):
    admin.apply_parsers([Parser("tills", topics=["future.b"], regex=TILLS)])
    for topics, warning_count in (("future.*", 1), ("future.a", 0)):
        trial = admin.test_policy(Policy("p", topics, mask="ip-address"), lines=[SALE])
        assert len(trial.warnings) == warning_count


def test_a_preview_names_the_parsers_that_it_had_no_time_for(admin, address, topic, monkeypatch):
    monkeypatch.setattr(parsers, "_CHECKS_S", 0)
    admin.apply_parsers([Parser("tills", topics=[topic], regex=TILLS)])
    send(address, topic, [SALE])
    trial = admin.test_policy(Policy("p", topic, mask="ip-address"))
    assert trial.affected_lines == 1
    assert "not checked against these parsers: `tills`" in trial.warnings[0]


def test_a_preview_names_a_parser_that_has_no_lines_to_check(admin, address):
    def warnings():
        trial = admin.test_policy(Policy("p", "empty", mask="ip-address"))
        return [warning for warning in trial.warnings if "parser" in warning]

    admin.apply_parsers([Parser("tills", topics=["empty"], regex=r"^(?P<client>[\d.]+) E ")])
    [without_topic] = warnings()
    assert (
        "not checked against these parsers: `tills` (they match no searched line" in without_topic
    )
    admin.create_topics([NewTopic("empty", 1)])
    assert warnings() == [without_topic]
    send(address, "empty", ["another program greets 203.0.113.7"])
    assert warnings() == [without_topic]
    send(address, "empty", ["12 E 17"])
    assert warnings() == []


def test_the_server_reports_unmasked_values_and_misspelled_fields(admin, address, topic):
    send(address, topic, ['{"user": {"password": "x"}}'])
    admin.create_policy(Policy("edited", topic, mask=["email", "jwt"]))
    trial = admin.test_policy(Policy("edited", topic, mask="jwt", mask_fields="pasword"))
    assert trial.risks == ("will no longer mask: `email`",)
    assert trial.warnings == ("No searched line has the field `pasword`. Did you mean `password`?",)


@pytest.mark.parametrize(
    ("regex", "line", "is_broken"),
    [
        (TILLS, "MASKED-p E 17", True),
        (TILLS, "MASKED-p-0123456789abcdef E MASKED-q", True),
        (r"^(?P<user>\w+)@\S+ paid", "MASKED-p paid", True),
        (TILLS, "another program greets MASKED-p", False),
        (r"^(?P<client>\S+) E", "MASKED-p E 17", False),
    ],
)
def test_the_trial_of_a_parser_reports_lines_that_a_mask_keeps_from_matching(
    admin, topic, regex, line, is_broken
):
    trial = admin.test_parser(Parser("late", topics=[topic], regex=regex), lines=[line])
    assert any("A mask keeps the parser" in each for each in trial.warnings) == is_broken


@pytest.fixture
def apply(address, topic, tmp_path, capsys, caplog):
    """Apply a file with a mask and a parser, and return the command's stderr."""
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def apply(regex, *options):
        parser = {"name": "declared", "topics": topic, "regex": regex}
        mask = {"name": "declared", "topics": topic, "mask": "ip-address"}
        file = tmp_path / "cluster.json"
        file.write_text(json.dumps({"parsers": [parser], "policies": [mask]}))
        assert main(["cluster", "apply", str(file), "-b", address, *options]) == 0
        return " ".join(capsys.readouterr().err.split())

    return apply


def test_cluster_apply_checks_its_masks_against_its_own_parsers(address, topic, apply):
    send(address, topic, [SALE])
    assert "would break the parser `declared`" in apply(TILLS)
    assert "warning" not in apply(TILLS)
    send(address, topic, ["203.0.113.7 refund"])
    assert "A mask keeps the parser" in apply(r"^(?P<client>[\d.]+) refund")
    assert "warning" not in apply(r"^(?P<client>\S+) refund")


def test_cluster_apply_says_that_it_has_no_lines_for_its_parser(apply):
    assert "not checked against it" in apply(TILLS, "--dry-run")
    # The mask may leave the topic of another test, which needs a confirmation.
    assert "not checked against these parsers: `declared`" in apply(TILLS, "--yes")


def test_a_dry_run_checks_its_masks_against_its_own_parsers(address, topic, apply):
    send(address, topic, [SALE])
    assert "parser declared: The mask declared would break it" in apply(TILLS, "--dry-run")
    harmless = apply(r"^(?P<client>\S+) E", "--dry-run")
    assert "would break" not in harmless
    assert "not fully checked against it" in harmless
