"""All data that a release stored can be read."""

import itertools
import pickle
import re
from pathlib import Path

import httpx
import pytest

import millstream
from millstream import (
    Admin,
    ConsumerRecord,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    Producer,
    TopicPartition,
)
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import wait_until_restored
from tests.compatibility.release import NAMES, RELEASE_NAMES, stored_by, unpack
from tests.compatibility.stored import (
    COMPACTED,
    GROUP,
    check_keys_stay,
    check_topic,
    read_commits,
    read_rest,
)
from tests.compatibility.stored_alerts import check_alerts
from tests.compatibility.stored_archive import ARCHIVED_TOPIC, archive_settings, check_archive
from tests.compatibility.stored_backups import check_backups_continue, check_erased
from tests.compatibility.stored_by_kafka import assignment_of, polling_group, read_by_kafka
from tests.compatibility.stored_dashboards import check_dashboards
from tests.compatibility.stored_parsers import check_parsers
from tests.compatibility.stored_policies import check_policies
from tests.compatibility.stored_pushed import check_pushed
from tests.compatibility.stored_queues import check_queue
from tests.compatibility.stored_resets import check_reset
from tests.compatibility.stored_revisions import check_revisions
from tests.compatibility.stored_schemas import check_schemas
from tests.compatibility.stored_sealed import check_sealed, seal_topics
from tests.compatibility.stored_security import check_security
from tests.compatibility.stored_transactions import check_outcomes, check_transactions
from tests.releases import RELEASES
from tests.repository import ROOT
from tests.suites import cases
from tests.waiting import LIMIT_S, wait_until

WITH_BACKUPS = [name for name in NAMES if "has_backups" in stored_by(name)]
# Release 0.7.0 has run on a folder of 0.6.0, whose policies are still unconfirmed.
UPGRADED = "7974109-upgraded"
CENTURY_MS = 100 * 365 * 86_400_000
# The output of ``pickle.dumps`` in version 0.1.0 for the values in the test below.
PICKLED = (
    b"\x80\x04\x95\xb8\x00\x00\x00\x00\x00\x00\x00(\x8c\x1bmillstream._consumer.record\x94\x8c\x0e"
    b"TopicPartition\x94\x93\x94\x8c\x04logs\x94K\x01\x86\x94\x81\x94h\x00\x8c\x11OffsetAndMetadata\x94"
    b"\x93\x94K\x07\x8c\x01x\x94K\x02\x87\x94\x81\x94h\x00\x8c\x12OffsetAndTimestamp\x94\x93\x94K\x07K"
    b"\x05K\x02\x87\x94\x81\x94h\x00\x8c\x0eConsumerRecord\x94\x93\x94(h\x03K\x01K\x07K\x05C\x01k\x94C"
    b"\x01v\x94)K\x02t\x94\x85\x94\x81\x94t\x94."
)


def check_spans(address: str, *, is_upgraded: bool) -> None:
    response = httpx.post(f"http://{address}/v1/traces", json={}, trust_env=False, timeout=LIMIT_S)
    assert ("upgraded from an earlier release" in response.text) is is_upgraded
    assert response.is_success is not is_upgraded


def test_every_release_of_the_changelog_has_a_commit_and_a_snapshot() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    assert re.findall(r"(?m)^## \[([\d.]+)\]", changelog) == list(reversed(RELEASES))
    assert set(RELEASE_NAMES) <= set(NAMES)


@pytest.mark.parametrize("name", [RELEASE_NAMES[-1], UPGRADED])
def test_a_recent_snapshot_has_everything_that_is_checked_only_if_it_is_present(name: str) -> None:
    parts = {"schemas", "alerts", "policy_replacement", "sealed", "archived_lines", "has_backups"}
    assert parts <= stored_by(name).keys()
    assert ("unconfirmed_schema_id" in stored_by(name)) is (name == UPGRADED)


def test_pickles_of_records_and_offsets_are_read_and_written_as_before() -> None:
    values = (
        TopicPartition("logs", 1),
        OffsetAndMetadata(7, "x", 2),
        OffsetAndTimestamp(7, 5, 2),
        ConsumerRecord(("logs", 1, 7, 5, b"k", b"v", (), 2)),
    )
    assert pickle.loads(PICKLED) == values
    assert list(map(type, pickle.loads(PICKLED))) == list(map(type, values))
    # The module name must not change, so that the release can read this version's pickles.
    assert {type(value).__module__ for value in values} == {"millstream._consumer.record"}


def test_every_public_class_can_be_pickled_by_its_name() -> None:
    for name in millstream.__all__:
        public = getattr(millstream, name)
        if isinstance(public, type):
            assert pickle.loads(pickle.dumps(public)) is public


def kill_after_every_step(node: EmbeddedNode) -> None:
    """Start the node repeatedly, and kill it one log line later each time, until it is ready."""

    def lines() -> list[str]:
        return node.log_path.read_text().splitlines() if node.log_path.exists() else []

    for steps in itertools.count(1):
        known = len(lines())
        node.launch()
        wait_until(lambda end=known + steps: len(lines()) >= end or node.is_ready(), pause_s=0.001)
        node.kill()
        if any('"event": "ready"' in line for line in lines()[known:]):
            return


@pytest.mark.parametrize("name", cases(NAMES, default=[*RELEASE_NAMES, UPGRADED]))
@pytest.mark.parametrize("killed", cases([False, True], default=[True]), ids=["stopped", "killed"])
def test_what_it_stored_is_read_back_whole(name: str, killed: bool, tmp_path: Path) -> None:
    check_folder(name, tmp_path, killed=killed)


@pytest.mark.parametrize("name", cases(RELEASE_NAMES, default=RELEASE_NAMES[:1]))
def test_a_kill_at_any_step_of_the_upgrade_loses_nothing(name: str, tmp_path: Path) -> None:
    check_folder(name, tmp_path, interrupts_upgrade=True)


def check_folder(
    name: str, tmp_path: Path, *, killed: bool = False, interrupts_upgrade: bool = False
) -> None:
    unpack(name, tmp_path / "node")
    if killed:  # every log is then scanned from its recovery point
        (tmp_path / "node" / "data" / "log" / "clean-shutdown").unlink()
    stored = stored_by(name)
    mode = "optional" if "security" in stored else "off"
    node = EmbeddedNode(
        tmp_path / "node",
        # Only the remembered value protects the records from a retention of 1 ms.
        log_retention_ms=1 if stored.get("remembers_retention") else -1,
        authentication_mode=mode,
        transactional_id_expiration_ms=CENTURY_MS,
        **archive_settings(tmp_path / "node"),
    )
    if interrupts_upgrade:
        kill_after_every_step(node)
    node.start()
    try:
        if polling := stored.get("polling"):  # first, before the member's session expires
            assert polling_group(node.kafka_bootstrap) == polling
        if fenced_epoch := stored.get("fenced_epoch"):
            check_reset(node.address, node.kafka_bootstrap, fenced_epoch)
        if stored.get("has_queue"):
            check_queue(node.address, is_restored=False)
        for topic, rows in stored["topics"].items():
            check_topic(node.address, topic, rows)
            if not killed and not topic.endswith(COMPACTED):
                assert read_by_kafka(node.kafka_bootstrap, topic, len(rows)) == rows
        check_keys_stay(node.address, stored)
        commits = read_commits(node.address, GROUP)
        assert commits == {(topic, part): at for topic, part, at in stored["groups"][GROUP]}
        left = [
            (topic, row[0], row[1])
            for topic in ("lz4", "plain")
            for row in stored["topics"][topic]
            if row[1] >= commits.get((topic, row[0]), 0)
        ]
        assert read_rest(node.address, stored) == left
        with Admin(bootstrap_servers=node.address) as admin:
            voters = {one.node_id: one.address for one in admin.describe_quorum().nodes}
            assert admin.describe_configs(["plain"])["plain"]["retention.ms"].value == "-1"
        assert voters == {1: node.address}
        check_spans(node.address, is_upgraded="stores_spans_by_default" not in stored)
        has_exact_case = "has_exact_case" in stored
        if revisions := stored.get("revisions"):
            check_revisions(node.address, revisions, has_exact_case=has_exact_case)
        if security := stored.get("security"):
            check_security(node.address, security)
        if alerts := stored.get("alerts"):
            check_alerts(node.address, alerts)
        if dashboards := stored.get("dashboards"):
            check_dashboards(node.address, dashboards, has_exact_case=has_exact_case)
        if stored.get("has_parsers"):
            check_parsers(node.address)
        if stored.get("policy_replacement"):
            check_policies(node.address, stored)
        if schemas := stored.get("schemas"):
            check_schemas(node.address, tmp_path / "node", schemas)
        if transactions := stored.get("transactions"):
            check_transactions(node.address, node.kafka_bootstrap, transactions)
        if sealed := stored.get("sealed"):
            check_sealed(node.address, sealed)
        if pushed := stored.get("pushed"):
            check_pushed(node.address, pushed)
        if lines := stored.get("archived_lines"):
            check_archive(node.address, tmp_path / "node", lines)
        if classic := stored.get("classic"):
            assert assignment_of(node.kafka_bootstrap, classic) == classic["assignment"]
        with Producer(bootstrap_servers=node.address) as producer:
            appended = producer.send_and_wait("plain", b"new", partition=0)
        ends = [row[1] for row in stored["topics"]["plain"] if row[0] == 0]
        assert appended.offset == ends[-1] + 1
        if stored.get("has_backups"):
            check_erased(node.address)
            check_backups_continue(node.address, tmp_path / "node")
    finally:
        node.stop()


@pytest.mark.parametrize("name", cases(WITH_BACKUPS, default=["17baa92", RELEASE_NAMES[-1]]))
def test_a_stored_backup_is_restored_whole(name: str, tmp_path: Path) -> None:
    unpack(name, tmp_path / "original")
    stored, url = stored_by(name), (tmp_path / "original" / "archive").as_uri()
    node = EmbeddedNode(tmp_path / "node", restore_from=url, authentication_mode="optional")
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin:
            wait_until_restored(admin)
        for topic, rows in stored["topics"].items():
            check_topic(node.address, topic, rows)
        check_keys_stay(node.address, stored)
        commits = read_commits(node.address, GROUP)
        assert commits == {(topic, part): at for topic, part, at in stored["groups"][GROUP]}
        check_security(node.address, stored["security"])
        check_outcomes(node.address, node.kafka_bootstrap, stored["transactions"])
        check_sealed(node.address, stored["sealed"])
        if stored.get("has_parsers"):
            check_parsers(node.address)
        if stored.get("policy_replacement"):
            check_policies(node.address, stored)
        if stored.get("has_queue"):
            check_queue(node.address, is_restored=True)
        if schemas := stored.get("schemas"):
            check_schemas(node.address, tmp_path / "original", schemas)
        check_erased(node.address)
        check_spans(node.address, is_upgraded="stores_spans_by_default" not in stored)
    finally:
        node.stop()


@pytest.mark.parametrize("name", cases(RELEASE_NAMES, default=["deac5b1"]))
def test_the_data_of_a_release_can_be_sealed_and_read_back_whole(name: str, tmp_path: Path) -> None:
    unpack(name, tmp_path / "node")
    stored = stored_by(name)
    node = EmbeddedNode(
        tmp_path / "node",
        log_retention_ms=-1,
        log_seal_ms=100,
        log_seal_niceness=0,
        transactional_id_expiration_ms=CENTURY_MS,
        **archive_settings(tmp_path / "node"),
    )
    node.start()
    try:
        with Admin(bootstrap_servers=node.address) as admin:
            compacted = [topic for topic in stored["topics"] if topic.endswith(COMPACTED)]
            admin.alter_configs({topic: {"cleanup.policy": "delete"} for topic in compacted})
        transactions = stored.get("transactions")
        # The replica has evicted every segment of an archived topic.
        local = [topic for topic in stored["topics"] if topic != ARCHIVED_TOPIC]
        seal_topics(node.address, local, with_transactions=bool(transactions))
        for topic, rows in stored["topics"].items():
            check_topic(node.address, topic, rows)
            if topic not in compacted:
                assert read_by_kafka(node.kafka_bootstrap, topic, len(rows)) == rows
        if transactions:
            check_transactions(node.address, node.kafka_bootstrap, transactions)
    finally:
        node.stop()
