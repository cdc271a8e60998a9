"""The search benchmark sends every line once, and its true answers are true."""

import gzip
import json
import math
import re
from collections import Counter

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.report import Report
from tools.benchmarks.search.comparison import Comparison
from tools.benchmarks.search.entries import NS_PER_S, Entry, Pod, agent_batches
from tools.benchmarks.search.file_corpus import FileCorpus
from tools.benchmarks.search.fleet.corpus import FleetCorpus
from tools.benchmarks.search.fleet.formats import RARE_KEY
from tools.benchmarks.search.goals import add_baseline_goals
from tools.benchmarks.search.labeled_corpus import Sender
from tools.benchmarks.search.questions import BARE_REGEX, HISTOGRAM, TRACE_ID
from tools.benchmarks.search.store import DISK
from tools.benchmarks.search.stores import MILLSTREAM
from tools.benchmarks.search.workloads import AgentOptions, AgentWorkload

DAY_NS = range(1_800_000_000 * NS_PER_S, 1_800_086_400 * NS_PER_S)


def test_the_facts_about_the_fleet_agree_with_its_text() -> None:
    corpus = FleetCorpus(1, DAY_NS)
    entries = list(corpus)
    assert list(corpus) == entries
    facts = corpus.facts
    text = "".join(entry.text + "\n" for entry in entries)

    def text_of(service):
        return "\n".join(entry.text for entry in entries if entry.pod.service == service)

    assert corpus.totals.size_bytes == len(text.encode()) == pytest.approx(1e6, rel=0.05)
    assert len(facts.traces) == 2
    for trace in facts.traces:
        assert text.count(trace.trace_id) == trace.lines
    assert text.count(facts.address) == facts.address_lines
    requests = re.findall(r'^(\S+) - - .*?"\w+ ([^ ?]+).*?" (\d+)', text_of("ingress"), re.M)
    assert facts.ingress_lines_by_client == Counter(client for client, _, _ in requests)
    failed_paths = (path for _, path, status in requests if int(status) >= 500)
    assert facts.ingress_failures_by_path == Counter(failed_paths)
    durations = re.findall(r"duration: (\S+) ms", text_of("orders-db"))
    assert facts.statement_durations == Counter(map(float, durations))
    group, name = RARE_KEY.split(".")
    members = (json.loads(line).get(group, {}) for line in text_of("events").splitlines())
    rare_values = (json.dumps(each[name]) for each in members if name in each)
    assert facts.events_by_rare_value == Counter(rare_values)
    assert corpus.questions(Sender.LOKI, 0)[HISTOGRAM].answer.total() == len(entries)


def test_an_agent_that_was_cut_off_sends_its_lines_late_but_in_order() -> None:
    pods = [Pod(f"shop-{number}", "shop", "shop", f"node-{number}") for number in (1, 2)]
    entries = [Entry(time_ns, pod, "") for time_ns in range(1001) for pod in pods]
    batches = list(agent_batches(entries, range(1000), 2, lambda pod: "logs"))
    sent = [entry for batch in batches for entry in batch]
    assert sent.index(Entry(610, pods[1], "")) > sent.index(Entry(620, pods[0], ""))
    assert all(len({entry.pod for entry in batch}) == 1 for batch in batches)
    for pod in pods:
        assert [entry.time_ns for entry in sent if entry.pod == pod] == list(range(1001))


def test_exports_hold_every_line_of_the_files_with_its_service(tmp_path) -> None:
    (tmp_path / "Shop API.log").write_bytes(b"first\r\n\nsecond \xff\nthird")
    (tmp_path / "cart.log").write_text("only\n")
    (tmp_path / "notes.txt").write_text("not a log\n")
    options = AgentOptions(Sender.OTLP, lines_per_request=2, has_topic_per_service=True)
    workload = AgentWorkload(FileCorpus(tmp_path, DAY_NS, math.inf), options, tmp_path)
    sent = [
        (logs.resource.attributes[0].value.string_value, record.body.string_value)
        for push in workload.pushes
        for logs in ExportLogsServiceRequest.FromString(gzip.decompress(push.body)).resource_logs
        for record in logs.scope_logs[0].log_records
    ]
    shop = [("shop-api", text) for text in ("first", "second \ufffd", "third")]
    assert sorted(sent) == [("cart", "only"), *shop]
    assert workload.topics == ["logs.cart", "logs.shop-api"]
    assert workload.request_count == 3


def test_searches_of_files_avoid_terms_that_the_stores_match_differently(tmp_path) -> None:
    trace_id = "0123456789abcdef"
    text_lines = [*["Exception"] * 5, "IOException", *["billing"] * 4, f"10.0.0.1 {trace_id}"]
    json_lines = [*['{"message": "tea"}'] * 6, *['{"a": "refused 10.0.0.2"}'] * 2]
    (tmp_path / "billing.log").write_text("\n".join(text_lines))
    (tmp_path / "shop.log").write_text("\n".join(json_lines))
    questions = FileCorpus(tmp_path, DAY_NS, math.inf).questions(Sender.LOKI, 0)
    frequent = questions["a frequent word, counted"]
    assert (frequent.query, frequent.answer) == ('"refused"', 2)
    assert (questions[TRACE_ID].query, questions[TRACE_ID].answer) == (f'"{trace_id}"', 1)
    assert questions[BARE_REGEX].answer == 1
    assert "a rare phrase" not in questions


def test_only_costs_are_compared_with_the_baseline() -> None:
    report = Report()
    for name, ours in ((DISK, 11), ("patterns, CPU ms", 12), ("broker, lines per CPU second", 99)):
        report.add(name, ours, column=MILLSTREAM)
        report.add(name, 10, column="v1")
    add_baseline_goals("v1", report)
    assert [goal["met"] for goal in report.goals] == [True, False]


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"SENDER": "fluent"}, "known: loki, otlp, ship"),
        ({"BATCH": "0"}, "not a positive number"),
        ({"CORPUS": "flet"}, "not fleet, json or a path"),
        ({"CORPUS": "json", "SENDER": "loki"}, "do not apply"),
        ({"CORPUS": ".", "SENDER": "ship"}, "needs CORPUS=fleet"),
        ({"VICTORIALOGS": "./missing"}, "not an executable file"),
    ],
)
def test_invalid_variables_are_rejected_before_any_work(variables, message, tmp_path) -> None:
    with pytest.raises(BenchmarkError, match=message):
        Comparison(variables, 1, tmp_path)
