"""Kafka's verifiable clients, its tools for offsets and for the cluster, and Kafka Connect."""

import json
import subprocess
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest

from millstream_server.local_cluster import ReservedPorts
from tests.kafka.clients.client import TIMEOUT_S, Record
from tests.kafka.clients.commands import properties
from tests.kafka.clients.java_tools import JavaTools
from tests.kafka.jvm import java
from tests.kafka.native import new_name
from tests.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture
def tools(native, tmp_path):
    return JavaTools(native.kafka_bootstrap, tmp_path)


def test_the_verifiable_consumer_reads_what_the_verifiable_producer_was_told(tools, native):
    topic = native.topic()
    said = tools.tool(f"verifiable-producer --topic {topic} --max-messages 1000")
    events = [json.loads(line) for line in said.splitlines()]
    told = [one for one in events if one["name"] == "producer_send_success"]
    stored = [(one.offset, one.value.decode()) for one in native.consume(topic)]
    assert [(one["offset"], one["value"]) for one in told] == stored
    with tools.member(topic, new_name()) as member:
        wait_until(lambda: len(member.read) >= 1000)
    assert member.read == [(0, offset) for offset in range(1000)]


def test_all_records_of_the_performance_test_are_stored(tools, native):
    topic, load = native.topic(), "--num-records 50000 --record-size 100 --throughput -1"
    assert "50000 records sent" in tools.tool(f"producer-perf-test --topic {topic} {load}")
    assert native.end(topic) == 50000


def test_the_quorum_tool_names_the_leader(tools, native):
    lines = tools.tool("metadata-quorum describe --status").splitlines()
    status = dict(line.split(maxsplit=1) for line in lines)
    assert int(status["LeaderId:"]) == native.admin.describe_quorum().leader_id


def test_the_log_dirs_tool_describes_brokers_and_coordinators(tools, native):
    brokers = json.loads(tools.tool("log-dirs --describe").splitlines()[-1])["brokers"]
    assert [len(one["logDirs"]) for one in brokers] == [1] * 5


def test_offsets_of_a_group_are_reset_and_deleted(tools, native):
    topic, other, group = native.topic(), native.topic(), new_name()
    native.produce(topic, [Record(None, b"value")] * 5)
    native.commit(group, topic, 5)
    command = f"consumer-groups --group {group} --topic {topic}"
    tools.tool(f"{command} --reset-offsets --shift-by -2 --execute")
    assert native.committed(group) == {0: 3}
    native.commit(group, other, 0)
    tools.tool(f"{command} --delete-offsets")
    assert [one.topic for one in native.admin.list_group_offsets(group)] == [other]


@contextmanager
def connect_worker(bootstrap, folder):
    """Kafka Connect in distributed mode; gives the port of its REST interface."""
    with closing(ReservedPorts()) as ports:
        (port,) = ports.take_all([0])
        settings = {
            "bootstrap.servers": bootstrap,
            "listeners": f"http://127.0.0.1:{port}",
            "group.id": "connect",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "config.storage.topic": "connect-configs",
            "offset.storage.topic": "connect-offsets",
            "status.storage.topic": "connect-status",
            "plugin.discovery": "service_load",
        }
        config = folder / "worker.properties"
        config.write_text("\n".join(properties(settings)))
        worker = subprocess.Popen(
            [*java("org.apache.kafka.connect.cli.ConnectDistributed"), config]
        )
        try:
            yield port
            worker.terminate()
            worker.wait(TIMEOUT_S)
        finally:
            worker.kill()
            worker.wait()


def put_connector(port, name, config):
    """False while the worker starts or rebalances."""
    body, headers = {"connector.class": name, **config}, {"Content-Type": "application/json"}
    with closing(HTTPConnection("127.0.0.1", port, TIMEOUT_S)) as connection:
        try:
            connection.request("PUT", f"/connectors/{name}/config", json.dumps(body), headers)
        except ConnectionRefusedError:
            return False
        return connection.getresponse().status in (200, 201)


def test_kafka_connect_copies_a_file_and_goes_on_after_a_restart(native, tmp_path):
    topic, source, sink = native.topic(), tmp_path / "source", tmp_path / "sink"
    lines = [f"line {number}\n" for number in range(2000)]
    source.write_text("".join(lines[:1000]))
    sink.touch()
    with connect_worker(native.kafka_bootstrap, tmp_path) as port:
        wait_until(
            lambda: put_connector(port, "FileStreamSource", {"file": str(source), "topic": topic})
        )
        wait_until(
            lambda: put_connector(port, "FileStreamSink", {"file": str(sink), "topics": topic})
        )
        wait_until(lambda: lines[999] in sink.read_text())
    source.write_text("".join(lines))
    # A new worker knows the connectors and how far they came from the cluster alone.
    with connect_worker(native.kafka_bootstrap, tmp_path):
        wait_until(lambda: lines[-1] in sink.read_text())
    assert sink.read_text() == source.read_text()
    assert [f"{one.value.decode()}\n" for one in native.consume(topic)] == lines
    assert native.config("connect-offsets", "cleanup.policy") == "compact"
