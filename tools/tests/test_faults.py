"""Fault campaigns against a real cluster behind proxies pass the checker, which detects
tampering."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.checker.edn_rules import complaints
from tests.programs import installed
from tests.repository import ROOT

pytestmark = pytest.mark.campaign


def run(folder: Path, **variables: str) -> tuple[int, dict[str, Any], str]:
    """The exit code, the result line and the event log of one campaign."""
    # The campaign runs in its own process, because it enters a mount namespace.
    done = subprocess.run(
        [sys.executable, "-m", "tools.campaigns.faults"],
        cwd=ROOT,
        env={**os.environ, "FOLDER": str(folder), **variables},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout, done.stderr[-4000:]
    return done.returncode, json.loads(done.stdout.splitlines()[-1]), done.stderr


@pytest.mark.timeout(1800)  # It takes five minutes on two processors.
def test_under_faults_nothing_acknowledged_is_lost_doubled_or_reordered(tmp_path: Path) -> None:
    history = tmp_path / "history.edn"
    code, result, story = run(
        tmp_path,
        MINUTES="0.75",
        SEED="187",
        FAULTS="F1,F3,F4,F6,F7,F10,F13,F20",
        EDN=str(history),
    )
    assert code == 0, story
    assert (result["lost"], result["duplicated"], result["reordered"]) == (0, 0, 0)
    assert result["anomalies"] == {}
    assert sum(result["faults"].values()) >= 3
    assert result["acknowledged"] > 1_000
    assert result["replica_bytes_compared"] > 100_000
    assert result["sealed_segments_compared"] > 0
    assert result["realtime_lag_ms"]["max"] > 0
    assert result["realtime_lag_ms"]["at_end"] == 0
    assert result["transactions"]["processed_records"] > 0
    alerts = result["alerts"]
    assert alerts["incidents"] == alerts["notified"] == alerts["resolved"] > 0
    assert result["queue"]["accepted"] > 0
    assert result["queue"]["dead_letters"] > 0
    assert ":type :ok :f :txn :value [[:poll {" in history.read_text()
    assert complaints(history.read_text().splitlines()) == []


def test_records_survive_an_unreliable_archive_and_a_replaced_disk(tmp_path: Path) -> None:
    installed("minio")
    code, result, story = run(tmp_path, MINUTES="0.6", SEED="187", FAULTS="F16,F22,F23", RATE="60")
    assert code == 0, story
    assert result["faults"]["F22"] > 0
    assert result["archived_records_compared"] > 0
    assert result["evicted_records"] > 0
    for count in ("erasures-begun", "restored-continuous-records", "restored-separate-records"):
        assert result["counts"][count] > 0


def test_replicas_agree_after_kills_and_corrupt_files_during_copies(tmp_path: Path) -> None:
    code, result, story = run(tmp_path, MINUTES="1", SEED="187", FAULTS="F25,F26,F27", RATE="60")
    assert code == 0, story
    assert result["sealed_copies"].keys() == {"copied", "rejected", "late"}
    assert any(count.startswith(("copies-", "catch-ups-")) for count in result["counts"])


@pytest.mark.parametrize(
    ("kind", "found"),
    [("lost", {"lost-write"}), ("duplicated", {"duplicate"}), ("missed-alert", {"alert-missed"})],
)
def test_what_was_tampered_with_is_found(tmp_path: Path, kind: str, found: set[str]) -> None:
    history = tmp_path / "history.edn"
    code, result, story = run(
        tmp_path,
        MINUTES="0.15",
        FAULTS="F6",
        TRANSACTIONS="0",
        ARCHIVE="0",
        BACKUPS="0",
        QUEUES="0",
        ALERTS="1" if kind == "missed-alert" else "0",
        FAULTS_TAMPER=kind,
        EDN=str(history),
    )
    assert code == 1, story
    assert found <= result["anomalies"].keys()
    assert ":type :ok :f :poll" in history.read_text()
