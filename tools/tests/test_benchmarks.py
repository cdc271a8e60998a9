"""The benchmarks run, count only successful requests, and compare the right figures."""

import json
import os
import re
import subprocess
import sys
from collections import Counter

import pytest

from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.released import unpack_release
from tests.cluster.request_cost.versions import BenchmarkError
from tests.console.browser import chromium_program
from tests.repository import ROOT
from tools.benchmarks.peers.measures import advantages, rivals
from tools.benchmarks.queues.ledger import Ledger, job
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import BUCKET_MS, RARE_LITERAL, SHORT_WORD, Lines, count_in
from tools.benchmarks.search.timing import worker_cpu_seconds
from tools.benchmarks.small.raw_senders import GrpcSender, HttpSender, KafkaSender, send_for
from tools.benchmarks.transactions.goals import COLUMNS, add_goals, title


def test_every_benchmark_is_cited_in_the_docs_or_the_source() -> None:
    """Cite a benchmark at the figure that it prints or the decision that it guards."""
    names = set(re.findall(r"^bench/([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    files = [*(ROOT / "docs").rglob("*.md"), *(ROOT / "services/millstream_server").rglob("*.py")]
    text = "\n".join(path.read_text(encoding="utf-8") for path in files)
    assert set(re.findall(r"make bench NAME=([a-z-]+)", text)) - {"list"} == names


def test_raw_senders_stop_at_a_rejected_request(tmp_path, request) -> None:
    node = EmbeddedNode(tmp_path)
    node.start()
    request.addfinalizer(node.stop)
    for sender in (
        KafkaSender(node.kafka_bootstrap, "missing", 99),
        GrpcSender(node.address, b"missing-topic-id", 0),
        HttpSender(node.address, "/v1/logs", "application/json", iter([b"{"])),
    ):
        with sender.socket, pytest.raises(BenchmarkError, match="a request failed"):
            send_for([sender], 0)


def test_large_records_are_compared_with_the_fastest_method_of_rabbitmq() -> None:
    columns = {
        "RabbitMQ, rstream": {"produce_1k_mb_per_s": [20], "produce_1k_bulk_mb_per_s": [40]},
        "RabbitMQ, rstream sub-entries": {"produce_1k_bulk_mb_per_s": [10, 50, 60]},
    }
    best = rivals(columns)["RabbitMQ's best method"]
    assert advantages({"produce_1k_mb_per_s": [100]}, best) == {"produce_1k_mb_per_s": [2]}


def test_bench_transactions_reports_the_figures_that_miss_their_goals() -> None:
    results = {
        "millstream": {"percent": [70, 85, 90]},
        "millstream-kafka": {"percent": [79], "commit_p50_ms": [2], "commit_p99_ms": [9]},
        "kafka": {"percent": [50], "commit_p50_ms": [3], "commit_p99_ms": [8]},
    }
    report = Report()
    for system, figures in results.items():
        for figure, runs in figures.items():
            report.add(title("fsync", figure), *runs, column=COLUMNS[system])
    add_goals(report)
    assert [goal["met"] for goal in report.goals] == [True, False, True, False]


def test_a_report_prints_medians_ranges_and_missed_goals(capsys) -> None:
    report = Report()
    report.add("no goal", 5)
    report.add("fast enough", 800, 900, 1500, at_most=1000)
    report.add("too slow", 1001, at_most=1000)
    report.at_least("too few", 4000, 4750)
    assert report.missed == ["too slow", "too few"]
    report.print()
    printed = capsys.readouterr().out
    assert "900 (800–1,500)" in printed
    assert printed.count("MISSED") == 2
    assert json.loads(printed.splitlines()[-1])["figures"]["value"]["no goal"] == [5]


def test_the_facts_about_generated_log_lines_are_true() -> None:
    lines = Lines(count_in(2))
    records = list(lines)
    assert list(lines) == records
    facts, text = lines.facts, b"".join(value + b"\n" for _, value in records).decode()
    parsed = [(time_ms, json.loads(value)) for time_ms, value in records]
    assert facts.size_bytes == len(text) == pytest.approx(2e6, rel=0.01)
    assert len({line["span_id"] for _, line in parsed}) == lines.count
    assert text.count(RARE_LITERAL) == 1
    assert facts.short_word_lines == sum(SHORT_WORD in line for line in text.splitlines())
    assert facts.services == Counter(line["service"] for _, line in parsed)
    for trace_id, request_id, count in facts.requests:
        assert text.count(trace_id) == text.count(request_id) == count
    assert facts.histogram == Counter(
        (time_ms - time_ms % BUCKET_MS, line["level"]) for time_ms, line in parsed
    )
    assert facts.responses == Counter(
        (line["path"], str(line["status"])) for _, line in parsed if "path" in line
    )


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_the_cpu_time_of_workers_includes_those_that_have_exited() -> None:
    before_s = worker_cpu_seconds(os.getpid())
    busy = "import time\nwhile time.process_time() < 0.2: pass"
    subprocess.run([sys.executable, "-c", busy], check=True)
    assert worker_cpu_seconds(os.getpid()) - before_s > 0.1


@pytest.mark.campaign
def test_bench_small_measures_every_part_in_both_versions(tmp_path) -> None:
    unpack_release(tmp_path, "HEAD")  # This skips the test outside a git clone.
    sizes = {"BASELINE": "HEAD", "ONLY": "", "REPEAT": "1", "SECONDS": "1", "MEGABYTES": "3"}
    done = subprocess.run(
        [sys.executable, "-m", "tools.benchmarks.small"],
        cwd=ROOT,
        env={**os.environ, **sizes},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    figures = json.loads(done.stdout.splitlines()[-1])["figures"]
    assert {"calls", "fsync_cpu_us", "kafka_per_s", "pipe_logs_mb_per_s"} <= figures.keys()
    # A baseline may lack the setting of these rows.
    no_linger = [figures.pop(row) for row in list(figures) if "no_linger" in row]
    assert [row["checkout"] > 0 for row in no_linger] == [True] * 4
    assert {"otlp_paced_cpu_us", "loki_busy_cpu_us"} <= figures.keys()
    assert all(row["ratio"] for row in figures.values())


@pytest.mark.campaign
def test_bench_peers_compares_each_library_with_its_baseline(tmp_path) -> None:
    unpack_release(tmp_path, "HEAD")  # This skips the test outside a git clone.
    sizes = {"ONLY": "millstream", "ROWS": "produce", "REPEAT": "1", "RECORDS": "5000"}
    done = subprocess.run(
        [sys.executable, "-m", "tools.benchmarks.peers"],
        cwd=ROOT,
        env={**os.environ, **sizes, "BASELINE": "HEAD"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    factors = json.loads(done.stdout.splitlines()[-1])["against_baseline"]
    assert factors.keys() == {"asyncio", "blocking"}
    assert all("produce_per_s" in figures for figures in factors.values())


def test_the_ledger_of_jobs_keeps_the_first_start_for_every_process(tmp_path) -> None:
    ledger, other = Ledger(tmp_path / "ledger"), Ledger(tmp_path / "ledger")
    first, second = ledger.reserve(2), ledger.reserve(1)
    for number in (*first, *second):
        other.run_job(job(number))
    started_s = ledger.started_s(range(3))
    other.run_job(job(0))
    assert ledger.started_s(range(3)) == started_s == sorted(started_s)


@pytest.mark.campaign
def test_bench_queues_runs_every_job_of_every_part_on_millstream() -> None:
    sizes = {"WORKERS": "1,3", "RECORDS": "2500", "DELAYED": "5000", "SECONDS": "1", "RATE": "100"}
    done = subprocess.run(
        [sys.executable, "-m", "tools.benchmarks.queues"],
        cwd=ROOT,
        env={**os.environ, **sizes, "ONLY": "millstream,celery-millstream,delays"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    figures = json.loads(done.stdout.splitlines()[-1])["figures"]["Millstream"]
    for row in (
        "1 worker, jobs/s",
        "3 workers, start delay, p99, ms",
        "Celery, acks_late, jobs/s",
        "delays, a tenth becomes due in random order: jobs/s",
        "delays, failover after full load until the next job, s",
    ):
        assert figures[row][0] > 0


@pytest.mark.campaign
def test_bench_server_gets_the_true_answers_from_a_new_store_and_from_a_kept_one(tmp_path) -> None:
    sizes = {"RATE": "2", "DAYS": "1", "TOPICS": "one", "SECONDS": "10", "REPEAT": "1"}

    def run(**variables: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, "-m", "tools.benchmarks.server"],
            cwd=ROOT,
            env={**os.environ, **sizes, "KEEP": str(tmp_path), "ONLY": "searches", **variables},
            capture_output=True,
            text=True,
            check=False,
        )

    done = run(ONLY="" if chromium_program() else "searches,steady")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "processors in steady use" in done.stdout
    assert "bytes written per byte of lines" in done.stdout
    assert "archive requests per day" in done.stdout
    assert "filled with other variables" in run(RATE="3").stderr

    store = json.loads((tmp_path / "store.json").read_text())
    store["facts"]["week_bytes"] += 1
    (tmp_path / "store.json").write_text(json.dumps(store))
    done = run(SECONDS="1")
    assert done.returncode == 1
    assert "filling" not in done.stderr
    [failure] = json.loads(done.stdout.splitlines()[-1])["failures"]
    assert "week_bytes" in failure
