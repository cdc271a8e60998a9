"""``millstream policy``, and the SDK's calls behind it, against a cluster in the test's process."""

import gzip
import io
import json
import shlex
from dataclasses import replace

import pytest

from millstream import (
    Admin,
    Consumer,
    InvalidRequestError,
    NewTopic,
    Parser,
    Policy,
    PolicyExample,
    PolicyTopicCounts,
    Producer,
    QueueConsumer,
    TimedOutError,
)
from millstream._client.async_client import AsyncClient
from millstream.record.dead_letters import FailedRecord
from millstream.testing import Cluster
from millstream_server.cli.commands.policies.reports import example_lines
from millstream_server.cli.main import main
from millstream_server.logs.parsers.topic_parsers import encode_rule
from tests.cluster.manual import ROOT

pytestmark = pytest.mark.slow

LINES = [
    "level=info path=/healthz status=200",
    "level=info path=/pay status=200 note=ann@example.com",
    "level=info path=/cart status=200",
    "level=error path=/pay status=500",
]


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            compacted = NewTopic("state.users", 1, configs={"cleanup.policy": "compact"})
            admin.create_topics(["logs.shop", compacted])
        send(cluster.bootstrap_servers, "logs.shop", LINES)
        yield cluster.bootstrap_servers


@pytest.fixture(autouse=True)
def admin(address):
    with Admin(bootstrap_servers=address) as admin:
        yield admin
        for info in admin.list_policies():
            admin.delete_policy(info.name)


@pytest.fixture
def topic(admin, request):
    """A new topic, which is no log topic."""
    [created] = admin.create_topics([NewTopic(request.node.name, 1)])
    return created.name


@pytest.fixture
def run(address, capsys, caplog, monkeypatch):
    """Run a command, and return its stdout followed by its stderr."""
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def run(command, stdin="", *, typed=None, succeeds=True, group="policy"):
        piped = io.TextIOWrapper(io.BytesIO(stdin.encode()))
        monkeypatch.setattr("sys.stdin", piped if typed is None else Terminal(typed))
        code = main([group, *shlex.split(command), "-b", address])
        printed = "".join(capsys.readouterr())
        assert (code == 0) == succeeds, printed
        return printed

    return run


def send(address, topic, lines, **envelope):
    with Producer(bootstrap_servers=address) as producer:
        for line in lines:
            producer.send(topic, line.encode(), **envelope)


def fail_searches(monkeypatch):
    original = Admin.test_policy

    def test_policy(self, policy, **options):
        if not options.get("lines"):
            raise TimedOutError("the call timed out")
        return original(self, policy, **options)

    monkeypatch.setattr(Admin, "test_policy", test_policy)


def test_a_mask_a_drop_and_a_sample_are_created_without_questions(run, admin):
    masking = run("create secrets @logs --mask email,bearer-token,card-number")
    dropping = run("create health @logs --where 'path=/healthz status=200' --drop")
    run("create chatty @logs --where 'service=cart level=info' --sample 10%")
    assert "Such values remain in 1 stored line." in masking
    assert "ann@" not in masking
    assert "would drop 1 of 4 lines of the last day (25%)" in dropping
    assert [info.policy for info in admin.list_policies()] == [
        Policy("chatty", "@logs", where="service=cart level=info", sample=0.1),
        Policy("health", "@logs", where="path=/healthz status=200", drop=True),
        Policy("secrets", "@logs", mask=["email", "bearer-token", "card-number"]),
    ]
    tested = run("test secrets --since 1d")
    assert f"- {LINES[1]}\n+ {LINES[1].replace('ann@example.com', 'MASKED-secrets')}\n" in tested
    assert "would mask 1 of 4 lines in @logs (25%)" in tested
    assert "--since 1d" in tested


def test_the_printed_command_erases_exactly_the_lines_with_unmasked_values(run, address, topic):
    send(address, topic, ["to ann@example.com", "it's 1234", '{"a": {"ssn": 7}}', "harmless"])
    send(address, topic, ["in the key"], key=b"bob@example.com")
    options = r"""--mask email --field ssn --regex "it's (\d{4})" --format json --quiet"""
    created = json.loads(run(f"create m {topic} {options}"))
    send(address, topic, ["to eve@example.com"])
    assert created["unmaskedLines"] == 4
    assert created["eraseCommand"].endswith(f" -b {address}")
    arguments = created["eraseCommand"].removeprefix("millstream erase ")
    assert "would erase 4 records" in run(f"{arguments} --dry-run", group="erase")


def test_a_mask_is_created_although_no_line_can_be_counted(run, admin, monkeypatch):
    fail_searches(monkeypatch)
    printed = run("create secrets @logs --mask email")
    assert "policy secrets created" in printed
    assert "could not be counted: the call timed out" in printed
    assert "millstream erase @logs 'secret=<email>'" in printed
    assert admin.describe_policy("secrets").policy.mask == ("email",)


@pytest.mark.parametrize(
    ("arguments", "risk"),
    [
        ("@logs --where level=info --drop", "would drop most lines"),
        ("@logs --sample 10%", "would drop most lines"),
        ("future --drop", "has no condition"),
        ("future --where level>=error --drop", "would drop future error lines"),
    ],
)
def test_a_risky_policy_needs_a_confirmation(run, admin, arguments, risk):
    command = f"create risky {arguments}"
    assert risk in run(command, succeeds=False)
    assert "nothing was changed" in run(command, typed="n\n", succeeds=False)
    assert "would create policy risky" in run(f"{command} --dry-run")
    assert admin.list_policies() == []
    assert "policy risky created" in run(command, typed="y\n")
    assert "policy risky unchanged" in run(f"{command} --replace")
    assert "policy alter" in run(command, succeeds=False)


def test_a_drop_of_most_lines_of_one_topic_needs_a_confirmation(run, address, topic):
    send(address, topic, ["noise"])
    send(address, "state.users", ["noise"], key=b"compacted")
    printed = run(f"create p '@logs,{topic},future,state.*' --where noise --drop", succeeds=False)
    assert "would drop 1 of 5 lines of the last day" in printed
    assert f"would drop most lines of `{topic}`: 1 of 1." in printed
    assert "state.users" not in printed


@pytest.mark.parametrize(("action", "loss"), [("--drop", ""), ("--sample 10%", "90% of ")])
def test_a_policy_that_removes_errors_needs_a_confirmation(run, action, loss):
    printed = run(f"create p @logs --where path=/pay {action}", succeeds=False)
    assert f"would drop {loss}1 error line." in printed
    assert "most lines" not in printed
    assert "created" in run(f"create p @logs --where 'path=/pay NOT level>=error' {action}")


def test_a_trial_counts_the_lines_and_the_errors_of_each_topic(admin, address, topic):
    send(address, topic, [LINES[1], LINES[1], LINES[2]])
    policy = Policy("p", ["@logs", topic], where="path=/pay OR path=/none", sample=0.2)
    trial = admin.test_policy(policy)
    assert trial.topics == {
        "logs.shop": PolicyTopicCounts(4, 2, 1),
        topic: PolicyTopicCounts(3, 2, 0),
    }
    assert (trial.tested_lines, trial.affected_lines) == (7, 3)
    assert trial.risks[0] == f"would drop most lines of `{topic}`: about 2 of 3"


@pytest.mark.parametrize("reader", ["queue", "group"])
def test_a_drop_keeps_the_dead_letters_of_process(admin, address, reader):
    topic, client = f"jobs-of-{reader}", {"bootstrap_servers": address}
    admin.create_topics([NewTopic(topic, 1), NewTopic(f"{topic}.failed", 1)])
    admin.apply_policies([Policy("p", [f"{topic}.*"], drop=True)])
    send(address, f"{topic}.failed", ["noise"])
    send(address, topic, ["poison"])

    def fail(record):
        consumer.stop()
        raise ValueError("no customer")

    earliest = {"auto_offset_reset": "earliest", **client}
    if reader == "queue":
        with QueueConsumer(topic, group=topic, max_attempts=1, **client) as consumer:
            consumer.process(fail)
    else:
        with Consumer(topic, group_id=topic, **earliest) as consumer:
            consumer.process(fail, dead_letters=True, max_attempts=1)
    with Consumer(f"{topic}.failed", **earliest) as letters:
        assert [record.value for record in letters.consume(1, 20)] == [b"poison"]


def test_a_trial_of_a_drop_omits_dead_letters_unlike_that_of_a_mask(admin, address, topic):
    headers = FailedRecord("billing", "orders", 0, 7, "failed", 3).added_headers()
    send(address, topic, [LINES[1]], headers=headers[:-1])
    send(address, topic, [LINES[1], LINES[3]], headers=headers)
    for where in ("", "path=/pay OR path=/none"):
        trial = admin.test_policy(Policy("p", [topic], where=where, drop=True))
        assert trial.topics == {topic: PolicyTopicCounts(3, 1, 0)}
        assert (trial.affected_lines, len(trial.examples), list(trial.risks)) == (1, 1, [])
    assert admin.test_policy(Policy("p", [topic], mask=["email"])).affected_lines == 2


def test_a_misspelled_field_is_reported_although_another_field_matches(run, address, topic):
    send(address, topic, ['{"user": {"password": "x", "ssn": 7, "ssns": 8}}'])
    printed = run(f"create p {topic} --field pasword,ssn --dry-run")
    assert "has the field `pasword`. Did you mean `password`?" in printed
    assert printed.count("Did you mean") == 1


def test_a_long_example_is_shortened_around_its_change():
    line = "a" * 100 + " to=%s " + "z" * 100
    example = PolicyExample("", line % "ann@example.com", line % "MASKED-m", {})
    assert example_lines(example, 36, shows_secrets=True) == [
        "- …aaaaaaaa to=ann@example.com zzzz…",
        "+ …aaaaaaaa to=MASKED-m zzzzzzzzzzz…",
    ]
    assert example_lines(example, 300, shows_secrets=False) == [f"+ {example.masked}"]


def test_a_narrow_list_keeps_names_whole(run, monkeypatch):
    name = "drop-connection-from-closed"
    run(f"create {name} @logs --where '{'word ' * 30}' --drop")
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("sys.stdout", terminal := Terminal())
    run("list")
    assert name in terminal.getvalue()


def test_a_drop_that_cannot_be_previewed_needs_a_confirmation(run, monkeypatch):
    fail_searches(monkeypatch)
    command = "create health @logs --where path=/healthz --drop"
    assert "could not be tested" in run(command, succeeds=False)
    assert "policy health created" in run(f"{command} --yes")


def test_older_lines_are_previewed_if_the_last_day_has_none(run, address, topic):
    send(address, topic, LINES, timestamp_ms=1_700_000_000_000)
    printed = run(f"create old {topic} --where level=info --drop", succeeds=False)
    assert f"would drop 3 of 4 lines in {topic} (75%)" in printed


def test_alter_changes_only_the_given_options_and_asks_like_create(run, admin):
    run("create p @logs --where level=error --mask email,jwt --field ssn --regex 'a{1,2}' --hash")
    before = admin.describe_policy("p").policy
    assert "these topics: `logs.shop`" in run("alter p --topics state.users", succeeds=False)
    command = "alter p --mask jwt --regex ''"
    assert "no longer mask: `email`, `regex a{1,2}`." in run(command, succeeds=False)
    run(f"{command} --yes")
    assert admin.describe_policy("p").policy == replace(before, mask="jwt", mask_regexes=())
    run("alter p --no-hash")
    assert not admin.describe_policy("p").policy.hash
    run("alter p --sample 0.7% --topics logs.shop --yes")
    assert "would drop most lines" in run("alter p --where ''", succeeds=False)
    expected = Policy("p", "logs.shop", where="level=error", sample=0.007)
    assert admin.describe_policy("p").policy == expected


def test_list_and_describe_show_the_counts_and_the_skipped_topics(run, address, topic):
    skipped = "skips these compacted topics: `state.users`"
    assert "No policies" in run("list")
    assert skipped in run(f"create noise '{topic},state.*' --where noise --drop")
    send(address, topic, ["noise", "more noise", "signal"])
    listed = run("list")
    assert listed.splitlines()[1].split()[-4:] == ["drop", "2", "15", "bytes"]
    assert skipped in listed
    assert "2 (15 bytes) dropped" in run("describe noise")
    run("delete noise --dry-run")
    assert "--yes" in run("delete noise", succeeds=False)
    run("delete noise --yes")
    assert "there is no policy noise" in run("describe noise", succeeds=False)


def test_the_hash_of_a_value_finds_its_lines(run, address, topic):
    run(f"create users {topic} --field user --hash")
    send(address, topic, ["user=ann paid", "user=bob paid", '{"user": "ann"}'])
    replacement = run("hash users ann")
    assert run("hash users", "ann\n") == replacement
    assert run(f"{topic} user={replacement} --count -q", group="search") == "2\n"
    assert "several lines" in run("hash users", "ann\nbob\n", succeeds=False)


def test_a_draft_is_tried_on_a_file(run, admin):
    text = "\r\n".join(LINES * 1000)
    trial = json.loads(run("test --mask email --file - --format json", text))
    assert (trial["testedLines"], trial["affectedLines"]) == (1000, 250)
    assert trial["examples"][0]["masked"].endswith("note=MASKED-draft")
    assert f"- {LINES[3]}\n" in run("test d logs.shop --where level=error --drop --file -", text)
    assert admin.list_policies() == []


def test_a_file_with_zero_bytes_is_tested_unless_it_is_binary(run, tmp_path):
    command = f"test --mask email --file {tmp_path / 'app.log'}"
    for data in (b"a \0 ann@example.com\n", "to ann@example.com\n".encode("utf-16")):
        (tmp_path / "app.log").write_bytes(data)
        assert "would mask 1 of 1 line" in run(command)
    (tmp_path / "app.log").write_bytes(gzip.compress(bytes(range(256)), mtime=0))
    assert "is binary: decompress it" in run(command, succeeds=False)


def test_a_test_of_a_file_reports_its_limit_and_the_dropped_errors(run):
    command = "test --where paid --drop --file -"
    printed = run(command, "INFO paid\nERROR paid\nERROR lost\nINFO sent\n" * 300)
    assert "limited to its first 1,000 lines" in printed
    assert "would drop 250 error lines" in printed
    assert "limited to its first" in run(command, f"INFO {'paid ' * 200}\n" * 600)
    printed = run(command, "INFO paid\nERROR lost\n" * 500)
    assert "limited" not in printed
    assert "error line" not in printed


def test_a_test_shows_a_masked_key(run, address, topic):
    send(address, topic, ["paid"], key=b"ann@example.com")
    assert "  paid\n+   key: MASKED-m\n" in run(f"test m {topic} --mask email")


def test_the_manual_lists_all_detectors(run):
    names = [detector["name"] for detector in json.loads(run("detectors --format json"))]
    manual = (ROOT / "docs/logs/policies.md").read_text()
    listed = manual.partition("[detectors]")[2].partition("\n\n")[0]
    assert listed.split("`")[1::2] == names


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ("create a @logs", "choose an action"),
        ("create a @logs --hash", "choose an action"),
        ("create a @logs --mask ''", "choose an action"),
        ("create a @logs --mask email --drop", "either masks, drops or samples"),
        ("create a @logs --sample 0.1", "such as 10%"),
        ("create a @logs --sample 100%", "below 100%"),
        ("create a @logs --mask mail", "card-number"),
        ("create a @logs --regex '('", "policy a: "),
        ("create a @logs --where '(' --drop", "policy a: "),
        ("create a level=debug --drop", "is not a topic"),
        ("create a state.users --drop", "is compacted"),
        ("alter a", "nothing to change"),
        ("alter a --drop", "there is no policy a"),
        ("test", "name a policy"),
        ("test a", "there is no policy a"),
        ("test --drop --file -", "no lines to test"),
        ("test --drop --file - --since 1h", "cannot be used with --file"),
        ("hash a ''", "the value is empty"),
        ("hash a ann", "there is no policy a"),
    ],
)
def test_a_mistake_in_a_policy_command_is_explained(run, command, problem):
    assert problem in run(command, succeeds=False)


@pytest.mark.parametrize(
    "actions", [{}, {"drop": True, "sample": 0.5}, {"drop": True, "hash": True}, {"sample": "10%"}]
)
def test_the_sdk_rejects_a_policy_without_one_valid_action(admin, actions):
    with pytest.raises(InvalidRequestError):
        admin.create_policy(Policy("a", "@logs", **actions))


def test_the_request_timeout_does_not_cut_a_preview_or_a_change_short(admin, monkeypatch):
    limits_ms = []
    call_once = AsyncClient._call_once

    async def recording(self, method, request, address, timeout_ms):
        limits_ms.append(timeout_ms)
        return await call_once(self, method, request, address, timeout_ms)

    monkeypatch.setattr(AsyncClient, "_call_once", recording)
    policy = Policy("a", "@logs", mask="jwt")
    admin.test_policy(policy, timeout=7200)
    admin.create_policy(policy, timeout=7200)
    admin.delete_policy("a", timeout=7200)
    assert [limit_ms > 3_600_000 for limit_ms in limits_ms] == [True] * 3


def test_cluster_apply_stores_policies_before_topics(run, admin, tmp_path):
    file = tmp_path / "cluster.yaml"
    file.write_text(
        "topics: [{name: declared}]\n"
        "policies:\n"
        "- {name: a, topics: declared, mask: 'email,jwt', regexes: 'x{1,2}', hash: true}\n"
        "- {name: b, topics: ['@logs'], where: level=info, sample: 10%}\n"
    )
    assert "would create policy a" in run(f"apply {file} --dry-run", group="cluster")
    printed = run(f"apply {file} --yes", group="cluster")
    assert printed.index("policy b created") < printed.index("declared created")
    assert "policy a unchanged" in run(f"apply {file}", group="cluster")
    assert [info.policy for info in admin.list_policies()] == [
        Policy("a", "declared", mask=["email", "jwt"], mask_regexes="x{1,2}", hash=True),
        Policy("b", "@logs", where="level=info", sample=0.1),
    ]


@pytest.fixture
def risky_file(admin, tmp_path):
    admin.create_policy(Policy("secrets", "@logs", mask=["email", "jwt"]))
    file = tmp_path / "cluster.yaml"
    file.write_text(
        "policies:\n"
        "- {name: oops, topics: logs.shop, drop: true}\n"
        "- {name: secrets, topics: '@logs', mask: [email]}\n"
        "- {name: typo, topics: '@logs', where: levle!=error, drop: true}\n"
    )
    return file


def test_a_script_must_confirm_a_changed_risky_policy_of_a_file(run, risky_file):
    for options in ("--dry-run", "", "--yes"):
        printed = run(f"apply {risky_file} {options}", group="cluster", succeeds=bool(options))
        assert "`oops` would drop most lines of `logs.shop`: 4 of 4." in printed
        assert "`secrets` will no longer mask: `jwt`." in printed
        assert "Did you mean `level`?" in printed
    assert "policy oops created" in printed
    assert "warning" not in run(f"apply {risky_file}", group="cluster")


def test_cluster_apply_asks_about_risky_policies_in_a_terminal(run, admin, risky_file):
    printed = run(f"apply {risky_file}", group="cluster", typed="n\n", succeeds=False)
    assert "policy oops: dropped lines are lost" in printed
    assert [info.policy.mask for info in admin.list_policies()] == [("email", "jwt")]
    assert "policy oops created" in run(f"apply {risky_file} --yes", group="cluster", typed="")


@pytest.mark.parametrize("is_slow", [False, True])
def test_cluster_apply_asks_about_a_drop_without_a_preview(run, risky_file, monkeypatch, is_slow):
    if is_slow:
        monkeypatch.setattr("millstream_server.cli.commands.declarative.apply.FILE_PREVIEWS_S", 0)
    else:
        fail_searches(monkeypatch)
    assert "pass --yes" in run(f"apply {risky_file} --timeout 600", group="cluster", succeeds=False)
    printed = run(f"apply {risky_file} --timeout 600 --yes", group="cluster")
    assert "`oops` could not be tested" in printed
    assert "policy oops created" in printed


@pytest.mark.parametrize(
    ("policy", "problem"),
    [
        ("{name: a, topics: a, mask: mail}", "policy a: "),
        ("{name: a, topics: a}", "exactly one of the actions"),
        ("{name: a, topics: a, sample: 0.1}", "such as 10%"),
        ("{name: a, topics: new, drop: true}", "names the compacted topic new"),
    ],
)
def test_cluster_apply_changes_nothing_if_a_policy_is_invalid(
    run, admin, tmp_path, policy, problem
):
    file = tmp_path / "cluster.yaml"
    file.write_text(
        "topics: [{name: new, settings: {cleanup.policy: compact}}]\n"
        "parsers: [{name: new, pattern: '<a>|<b>'}]\n"
        f"policies: [{policy}]"
    )
    assert problem in run(f"apply {file}", group="cluster", succeeds=False)
    assert "new" not in [each.name for each in (*admin.list_topics(), *admin.list_parsers())]


def test_cluster_apply_shows_how_a_parser_affects_a_policy(run, admin, address, topic, tmp_path):
    send(address, topic, ["A-1|paid", "A-2|declined"])
    admin.create_policy(Policy("orders", topic, where="order=A-1", drop=True))
    file = tmp_path / "cluster.yaml"
    file.write_text(f"parsers: [{{name: p, topics: {topic}, pattern: '<order>|<message>'}}]")
    printed = run(f"apply {file} --dry-run", group="cluster")
    assert "the policy `orders` would newly act on 1 of the newest 2 lines" in printed
    assert "pass --yes" in run(f"apply {file}", group="cluster", succeeds=False)
    assert "p" not in [info.name for info in admin.list_parsers()]
    run(f"apply {file} --yes", group="cluster")
    assert "parser p unchanged" in run(f"apply {file}", group="cluster")


def test_an_unchanged_parser_keeps_its_rule_if_a_release_compiles_it_differently(
    run, admin, topic, tmp_path, monkeypatch
):
    admin.create_policy(Policy("orders", topic, where="order=A-1", drop=True))
    file = tmp_path / "cluster.yaml"
    file.write_text(f"parsers: [{{name: kept, topics: {topic}, pattern: '<order>|<message>'}}]")
    run(f"apply {file} --yes", group="cluster")
    stored = admin.list_parsers()
    monkeypatch.setattr(
        "millstream_server.parser_service.validation.encode_rule",
        lambda rule: encode_rule(rule) + b" ",
    )
    assert "parser kept unchanged" in run(f"apply {file}", group="cluster")
    assert admin.list_parsers() == stored


def test_a_preview_does_not_count_the_lines_that_a_mention_spares(address, admin, topic):
    failure = '{"level": "error", "status": 503, "msg": "expected status=200"}'
    send(address, topic, [failure, "status=200", "status=404"])
    for where in ("status=200", "status!=200"):
        trial = admin.test_policy(Policy("p", topic, where=where, drop=True))
        assert (trial.affected_lines, len(trial.examples), trial.risks) == (1, 1, ())
    with pytest.raises(InvalidRequestError, match="mentions"):
        admin.create_policy(Policy("p", topic, where="mentions=<either> status=200", drop=True))


def test_a_mask_that_breaks_a_parser_gets_one_warning_and_no_question(run, admin, address, topic):
    admin.apply_parsers([Parser("tills", topics=[topic], regex=r"^[\d.]+ (?P<order>\d+)")])
    send(address, topic, [line := "203.0.113.7 17"])
    created = f"create p {topic} --mask ip-address"
    for command in (created, "alter p --hash", "test p", "test p --file -"):
        assert run(command, line).count("would break the parser `tills`") == 1


def test_unmasked_values_are_reported_although_no_line_can_be_searched(run, admin, monkeypatch):
    admin.create_policy(Policy("p", "@logs", mask="email"))
    fail_searches(monkeypatch)
    assert "no longer mask: `email`." in run("alter p --mask jwt", succeeds=False)


def test_dropped_errors_are_reported_without_a_failing_exit_code(run, admin, address, topic):
    admin.create_policy(Policy("p", topic, drop=True))
    send(address, topic, LINES)
    for printed in (run("list"), run("", group="health"), run("health --wait", group="cluster")):
        assert "policy `p` has dropped 1 error line in the last 15 minutes" in printed
