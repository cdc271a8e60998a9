"""Plain clients may ask any broker: each passes on what another node has to answer."""

from collections.abc import Iterator

import pytest

from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.shell import curl, refused_curl


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    folder = tmp_path_factory.mktemp("any-broker")
    with LocalCluster.create(folder, metadata=1, brokers=2, coordinators=1) as running:
        running.start()
        running.wait_ready()
        yield running


@pytest.fixture
def brokers(cluster: LocalCluster) -> list[str]:
    """The addresses of all brokers."""
    return cluster.bootstrap_servers.split(",")


def test_group_calls(brokers: list[str]) -> None:
    curl(brokers[0], "MetadataService/CreateTopic", {"name": "grouped", "partitionCount": 2})
    service = "GroupCoordinatorService"
    for number, broker in enumerate(brokers):
        offset = {"topic": "grouped", "partition": number, "offset": "0"}
        commit = {"groupId": "readers", "offsets": [offset]}
        [answer] = curl(broker, f"{service}/CommitOffsets", commit)
        assert "error" not in answer["results"][0], answer
    for broker in brokers:
        [fetched] = curl(broker, f"{service}/FetchOffsets", {"groupId": "readers"})
        assert len(fetched["offsets"]) == 2
        [listed] = curl(broker, f"{service}/ListGroups", {})
        assert [group["groupId"] for group in listed["groups"]] == ["readers"]
        refused = refused_curl(broker, f"{service}/DescribeGroup", {"groupId": "nobody"})
        assert "nobody" in refused


def test_a_topic_can_be_read_everywhere_as_soon_as_it_is_made(brokers: list[str]) -> None:
    for number, broker in enumerate(brokers):
        name = f"fresh-{number}"
        curl(broker, "MetadataService/CreateTopic", {"name": name, "partitionCount": 8})
        request = {"topic": name, "start": {"earliest": True}, "stop": {"latest": True}}
        assert curl(brokers[number - 1], "BrokerService/Subscribe", request) == []


@pytest.mark.full
def test_a_person_at_a_shell_needs_one_call(brokers: list[str]) -> None:
    curl(brokers[0], "MetadataService/CreateTopic", {"name": "shell", "partitionCount": 2})
    for number in range(6):
        record = {"valueText": str(number), "timestampMs": str(1_700_000_000_000 + number)}
        request = {"topic": "shell", "partition": number % 2, "records": [record]}
        curl(brokers[number % 2], "BrokerService/Publish", request)

    def read(**fields: object) -> list[str]:
        request = {"topic": "shell", "text": True, **fields}
        answers = curl(brokers[0], "BrokerService/Subscribe", request)
        return [record["valueText"] for answer in answers for record in answer["records"]]

    end = {"latest": True}
    assert read(newest=3) == ["3", "4", "5"]
    assert sorted(read(start={"last": 1}, stop=end)) == ["4", "5"]
    assert sorted(read(start={"time": "2023-11-14T22:13:20.004Z"}, stop=end)) == ["4", "5"]
    assert read(start={"time": "yesterday 14:00"}, stop=end) == []
    reset = {"groupId": "people", "topics": ["shell"], "to": {"earliest": True}}
    for broker in brokers:
        [answer] = curl(broker, "GroupCoordinatorService/ResetOffsets", reset)
        assert [result["offset"] for result in answer["results"]] == ["0", "0"]
    wrong = {"topic": "shell", "start": {"time": "someday"}}
    assert "'someday' is not a time" in refused_curl(brokers[1], "BrokerService/Subscribe", wrong)
