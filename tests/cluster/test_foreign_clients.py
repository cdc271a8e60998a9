"""Clients without our SDK: one generated from the protos alone, and a gRPC command-line tool."""

import base64
import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.shell import curl, run_curl
from tests.programs import installed, node_with

ROOT = Path(__file__).resolve().parents[2]


def test_a_client_generated_from_the_protos_publishes_and_subscribes(
    shared_node: EmbeddedNode, tmp_path: Path
) -> None:
    script = ROOT / "tests" / "conformance" / "generated_client.py"
    arguments = [str(ROOT / "protos"), shared_node.address, "generated"]
    done = subprocess.run(
        [sys.executable, "-I", str(script), *arguments],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=90,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [
        {"partition": 0, "offset": 0, "key": "a", "value": "first", "headers": []},
        {"partition": 0, "offset": 1, "key": None, "value": "ff00", "headers": [["h", "1"]]},
        {"partition": 0, "offset": 2, "key": "", "value": None, "headers": []},
    ]


@pytest.mark.full
def test_a_client_of_node_js_publishes_and_subscribes(shared_node: EmbeddedNode) -> None:
    node = node_with("@grpc/grpc-js")
    script = ROOT / "tests" / "conformance" / "node_client.js"
    done = subprocess.run(
        [node, str(script), str(ROOT / "protos"), shared_node.address, "node-js"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [5, 900_000]


def test_a_command_line_works_by_reflection(shared_node: EmbeddedNode) -> None:
    created = curl(
        shared_node.address, "MetadataService/CreateTopic", {"name": "curl", "partitionCount": 1}
    )
    assert created[0]["topic"]["name"] == "curl"
    records = [
        {"keyText": "k", "valueText": "hello"},
        {"value": base64.b64encode(b"\xff").decode()},
    ]
    published = curl(
        shared_node.address,
        "BrokerService/Publish",
        {"topic": "curl", "partition": 0, "records": records},
    )
    assert published[0]["durability"] == "DURABILITY_REPLICATED_DISK"
    request = {
        "topic": "curl",
        "start": {"earliest": True},
        "stop": {"latest": True},
        "text": True,
    }
    answers = curl(shared_node.address, "BrokerService/Subscribe", request)
    got = [record for answer in answers for record in answer["records"]]
    assert [record.get("valueText", record.get("value")) for record in got] == ["hello", "/w=="]


@pytest.mark.full
def test_grpcurl_lists_describes_and_calls(shared_node: EmbeddedNode) -> None:
    grpcurl = installed("grpcurl")

    def run(*words: str) -> str:
        command = [grpcurl, "-plaintext", *words]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=60, check=True
        ).stdout

    services = run(shared_node.address, "list").split()
    assert "millstream.v1.BrokerService" in services
    assert not [name for name in services if name.startswith("millstream_server")]
    publish = run(shared_node.address, "describe", "millstream.v1.BrokerService.Publish")
    assert "rpc Publish ( .millstream.v1.PublishRequest )" in publish
    request = {"topic": "grpcurl", "records": [{"valueText": "hello"}]}
    method = "millstream.v1.BrokerService/Publish"
    answer = json.loads(run("-d", json.dumps(request), shared_node.address, method))
    assert answer["durability"] == "DURABILITY_REPLICATED_DISK"


def test_health_is_served_by_reflection_too(shared_node: EmbeddedNode) -> None:
    done = run_curl(shared_node.address, "grpc.health.v1.Health/Check", {"service": "ready"})
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {"status": "SERVING"}


def test_topics_and_groups_are_administered_with_plain_json(shared_node: EmbeddedNode) -> None:
    def call(method: str, **request: object):
        (response,) = curl(shared_node.address, method, request)
        return response

    topic, group = "administered", "administered-readers"
    call("MetadataService/CreateTopic", name=topic, partitionCount=1)
    call("MetadataService/AlterConfigs", topic=topic, set={"retention.ms": "3600000"})
    entries = call("MetadataService/DescribeConfigs", topic=topic)["entries"]
    assert [entry["value"] for entry in entries if entry["key"] == "retention.ms"] == ["3600000"]

    call("BrokerService/Publish", topic=topic, records=[{"valueText": "line"}] * 4)
    latest = {"topic": topic, "position": {"latest": True}}
    assert call("BrokerService/ListOffsets", queries=[latest])["answers"][0]["offset"] == "4"
    call("GroupCoordinatorService/ResetOffsets", groupId=group, topics=[topic], to={"last": 1})
    (committed,) = call("GroupCoordinatorService/FetchOffsets", groupId=group)["offsets"]
    assert (committed["topic"], committed["offset"]) == (topic, "3")
    assert call("GroupCoordinatorService/DeleteGroup", groupId=group) == {}

    (trimmed,) = call("BrokerService/DeleteRecords", deletions=[{"topic": topic}])["results"]
    assert trimmed["logStartOffset"] == "4"
    (described,) = call("MetadataService/DescribeTopics", names=[topic])["topics"]
    call("MetadataService/DeleteTopic", topicId=described["topicId"])
    remaining = call("MetadataService/ListTopics").get("topics", [])
    assert topic not in [listed["name"] for listed in remaining]
