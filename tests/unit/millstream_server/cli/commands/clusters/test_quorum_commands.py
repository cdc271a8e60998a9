"""``millstream metadata quorum`` against a fake cluster."""

import pytest

from millstream.v1 import metadata_service_pb2 as pb
from millstream_server.cli.main import main
from tests.fakes.broker import FakeCluster
from tests.fakes.metadata_servicer import FakeMetadataServicer


@pytest.fixture
def changes(monkeypatch):
    """The requests that the quorum has received. At the first, a new node is still behind."""
    received = []

    def describe(self, request, context):
        nodes = [pb.QuorumNode(node_id=one, address=f"h{one}:1") for one in (1, 2, 3, 9)]
        return pb.DescribeQuorumResponse(leader_id=1, nodes=nodes[:3], learners=nodes[3:])

    def alter(self, request, context):
        received.append((request.change, request.node_id, request.address))
        is_added = request.change == pb.QUORUM_CHANGE_ADD
        return pb.AlterQuorumResponse(catching_up=is_added and len(received) < 2)

    monkeypatch.setattr(FakeMetadataServicer, "DescribeQuorum", describe)
    monkeypatch.setattr(FakeMetadataServicer, "AlterQuorum", alter)
    return received


@pytest.fixture
def run(changes, capsys):
    with FakeCluster(1) as cluster:

        def command(line):
            code = main(["metadata", "quorum", *line.split(), "-b", cluster.bootstrap])
            return code, "".join(capsys.readouterr())

        yield command


def test_a_voter_is_removed_only_after_its_replacement_has_caught_up(run, changes):
    assert run("replace 2 4@h4:1 --yes")[0] == 0
    added = (pb.QUORUM_CHANGE_ADD, 4, "h4:1")
    assert changes == [added, added, (pb.QUORUM_CHANGE_REMOVE, 2, "")]


def test_learners_are_shown_apart_from_the_voters(run):
    assert "h9:1" in run("describe")[1].partition("LEARNER")[2]


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("add h4:1", 2, "is not ID@HOST:PORT"),
        ("add 99999999999@h4:1", 2, "is not ID@HOST:PORT"),
        ("remove 7 --yes", 1, "the members are 1, 2, 3, 9"),
        ("move 7@h7:1", 1, "not a member"),
        ("remove 2", 1, "--yes"),
        ("replace 2 2@h4:1 --yes", 2, "different ID"),
        ("replace 2 4@h4:1 --dry-run", 0, "would replace"),
    ],
)
def test_mistakes_and_dry_runs_change_nothing(run, changes, line, code, message):
    exit_code, printed = run(line)
    assert (exit_code, message in printed, changes) == (code, True, []), printed
