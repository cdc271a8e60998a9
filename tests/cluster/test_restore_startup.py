"""A cluster restores the backup that any node names, or reports why it has not."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from millstream import Producer
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import committed_values
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    folder = tmp_path_factory.mktemp("backup")
    with Cluster() as cluster, Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"line")
        producer.flush()
        assert main(["backup", str(folder), "-b", cluster.bootstrap_servers]) == 0
    return folder


@pytest.fixture
def new_node(tmp_path):
    nodes = []

    def create(node_id, **config):
        if node_id != 1:
            config |= {"process_roles": "broker"}
            config |= {"controller_quorum_voters": f"1@{nodes[0].address}"}
        folder = tmp_path / str(node_id)
        nodes.append(EmbeddedNode(folder, node_id=node_id, cluster_id="new", **config))
        return nodes[-1]

    yield create
    for node in nodes:
        node.kill()


@pytest.fixture
def run(capsys):
    def run_command(node, line, timeout="30s"):
        capsys.readouterr()
        code = main([*line.split(), "-b", node.address, "--timeout", timeout])
        return " ".join("".join(capsys.readouterr()).split()) + f" (exit {code})"

    return run_command


@pytest.mark.full
def test_a_controller_without_the_setting_imports_a_brokers_backup(backup, new_node, run, tmp_path):
    moved = tmp_path / "moved"
    (tmp_path / "archive").mkdir()
    config = {"archive_url": (tmp_path / "archive").as_uri(), "backup_interval_ms": 3_600_000}
    controller = new_node(1, **config)
    broker = new_node(2, restore_from=moved.as_uri(), **config)
    controller.start()
    with ThreadPoolExecutor() as pool:
        started = pool.submit(broker.start)
        try:
            wait_until(lambda: "import failed" in run(controller, "health"), "the cause", 0.2)
            wait_until(lambda: "set restore.from" in run(broker, "health", "2s"), "the remedy")
            assert str(moved) in run(controller, "restore status")
            assert "(exit 0)" not in run(controller, "topic create early", "1s")
        finally:
            shutil.copytree(backup, tmp_path / "copy").rename(moved)
        started.result()
    assert committed_values("orders", bootstrap_servers=broker.address) == {(0, 0): b"line"}
    wait_until(lambda: "has its own backup" in run(broker, "restore status"), "a round", 0.2)


def test_a_cluster_that_was_used_before_its_restore_reports_that(backup, new_node, run, tmp_path):
    url = shutil.copytree(backup, tmp_path / "archive").as_uri()
    controller = new_node(1, archive_url=url)
    controller.start()
    assert f"restore.from={url}" in controller.log_path.read_text()
    assert "(exit 0)" in run(controller, "topic create early")
    broker = new_node(2, archive_url=url, restore_from=url)
    with pytest.raises(RuntimeError, match=r"was not restored.*empty data folders"):
        broker.start()
    broker.start()
    assert "CRITICAL - restore.from is set" in run(controller, "health")
    assert "remove restore.from (exit 1)" in run(controller, "restore status")


def test_the_old_backup_is_needed_until_the_cluster_has_its_own(backup, new_node, run, tmp_path):
    node = new_node(1, restore_from=backup.as_uri())
    node.start()
    wait_until(lambda: "no complete backup" in run(node, "restore status"), "the copy", 0.2)
    run(node, f"backup {tmp_path}/own")
    assert "deleted before the restore" in run(node, "restore status")
