"""``topic create`` and ``topic alter-config`` report settings that are stored without effect."""

import json

import pytest

from millstream.testing import Cluster
from millstream_server.cli.main import main


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as started:
        yield started


@pytest.fixture
def topic(cluster, capsys):
    """Runs a ``topic`` command that must succeed, and returns its output."""

    def run(*words):
        assert main(["topic", *words, "-b", cluster.bootstrap_servers]) == 0
        return capsys.readouterr()

    return run


@pytest.mark.parametrize("flags", [(), ("--dry-run",)])
def test_a_setting_without_effect_gets_a_note(topic, flags):
    name = f"inert{len(flags)}"
    created = topic("create", name, "-c", "preallocate=true", "-c", "retention.ms=5d", *flags).err
    assert "preallocate is only stored. Has no effect" in created
    assert "retention.ms" not in created
    topic("create", name, "--if-not-exists")
    altered = topic("alter-config", name, "-s", "local.retention.ms=5", *flags).err
    assert "local.retention.ms is only stored. Has no effect: there is no tiered" in altered
    assert "only stored" not in topic("alter-config", name, "-d", "preallocate", *flags).err


def test_a_minimum_above_the_replication_factor_gets_a_note_and_is_described_as_set(topic):
    note = "exceeds the replication factor, so the effective value is 1"
    assert note in topic("create", "small", "-c", "min.insync.replicas=2").err
    assert note not in topic("alter-config", "small", "-s", "min.insync.replicas=1").err
    assert note in topic("alter-config", "small", "-s", "min.insync.replicas=3").err
    entries = json.loads(topic("describe-config", "small", "--format", "json").out)
    assert [one["value"] for one in entries if one["key"] == "min.insync.replicas"] == ["3"]
    (described,) = json.loads(topic("describe", "small", "--format", "json").out)
    assert {one["minInSyncReplicas"] for one in described["partitions"]} == {1}
