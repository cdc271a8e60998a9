"""The benchmarks run, count only successful requests, and compare the right figures."""

import json
import os
import subprocess
import sys

import pytest

from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.released import unpack_release
from tests.cluster.request_cost.versions import BenchmarkError
from tests.repository import ROOT
from tools.benchmarks.console.report import Report
from tools.benchmarks.peers.table import advantages, rivals
from tools.benchmarks.small.raw_senders import GrpcSender, KafkaSender, send_for
from tools.benchmarks.transactions.report import verdicts


def test_raw_senders_stop_at_a_rejected_request(tmp_path, request) -> None:
    node = EmbeddedNode(tmp_path)
    node.start()
    request.addfinalizer(node.stop)
    for sender in (
        KafkaSender(node.kafka_bootstrap, "missing", 99),
        GrpcSender(node.address, b"missing-topic-id", 0),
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
        "millstream": {"fsync_percent": [70, 85, 90]},
        "millstream-kafka": {
            "fsync_percent": [79],
            "fsync_commit_p50_ms": [2],
            "fsync_commit_p99_ms": [9],
        },
        "kafka": {"fsync_percent": [50], "fsync_commit_p50_ms": [3], "fsync_commit_p99_ms": [8]},
    }
    assert [line.split(":")[0] for line in verdicts(results)] == ["met", "MISSED", "met", "MISSED"]


def test_bench_console_reports_the_figures_that_miss_their_goals() -> None:
    report = Report()
    report.add("no goal", 5)
    report.add("fast enough", 900, worst=1500, at_most=1000)
    report.add("too slow", 1001, at_most=1000)
    report.add("too few", 4000, at_least=4750)
    assert report.missed == ["too slow", "too few"]
    assert report.table().count("MISSED") == 2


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
    assert all(row["ratio"] for row in figures.values())
