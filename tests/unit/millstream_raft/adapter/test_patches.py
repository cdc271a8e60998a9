"""No data from the network or the disk is unpickled, and no other version of PySyncObj is used."""

import ast
import inspect
import re
from pathlib import Path

import pytest

import millstream
import millstream_metadata
import millstream_raft
import millstream_server
from millstream_raft.adapter import messages as pysyncobj_messages
from millstream_raft.adapter import node as pysyncobj_node
from millstream_raft.adapter.patches import UnsupportedPySyncObj, check_version, syncobj
from millstream_raft.membership.members import KIND_MEMBERSHIP
from millstream_raft.network.raft_codec import MalformedMessage, check_command
from millstream_raft.raft_config import RaftConfig
from tests.fakes.raft_cluster import Cluster, LayeredNode, NodeStopped

SOURCES = sorted(Path(millstream_raft.__file__).parent.rglob("*.py"))
#: All released packages: the SDK reads data from brokers, and the services from anybody.
SHIPPED = sorted(
    path
    for package in (millstream, millstream_metadata, millstream_raft, millstream_server)
    for path in Path(package.__path__[0]).rglob("*.py")
)
#: Modules that convert bytes into objects of any class, or into code.
UNSAFE = {"pickle", "_pickle", "pickletools", "cPickle", "dill", "cloudpickle", "shelve", "marshal"}
UNSAFE_CALLS = {"eval", "exec", "compile", "__import__"}
UNSAFE_WORDS = re.compile(rf"\b({'|'.join(UNSAFE | UNSAFE_CALLS)})\b")


def imported(path: Path) -> set[str]:
    names = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            names.add(node.module or "")
    return names


def functions_that_pickle() -> set[str]:
    """Functions of PySyncObj's core that use its pickle module."""
    found = set()
    for function in ast.walk(ast.parse(inspect.getsource(syncobj))):
        if isinstance(function, ast.FunctionDef):
            for node in ast.walk(function):
                if (
                    isinstance(node, ast.Attribute)
                    and isinstance(node.value, ast.Name)
                    and node.value.id == "pickle"
                ):
                    found.add(function.name)
    return found


@pytest.mark.slow
def test_no_released_package_can_unpickle_or_run_data():
    """PySyncObj unpickles the messages of its peers. This flaw has no CVE."""
    # Parsing every file would take long, and an unsafe file has to contain one of these words.
    suspects = [path for path in SHIPPED if UNSAFE_WORDS.search(path.read_text())]
    assert suspects
    for path in suspects:
        assert not UNSAFE & {name.split(".")[0] for name in imported(path)}, path
        calls = {
            node.func.id
            for node in ast.walk(ast.parse(path.read_text()))
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name)
        }
        assert not UNSAFE_CALLS & calls, path


def test_the_search_covers_every_package():
    assert {"transport.py", "grpc_server.py", "wire.py"} <= {path.name for path in SHIPPED}


def test_only_one_module_imports_pysyncobj():
    importers = [
        path.name
        for path in SOURCES
        if any("pysyncobj" in name.split(".") for name in imported(path))
    ]
    assert importers == ["patches.py"]


def test_only_known_functions_of_pysyncobj_pickle():
    """None can be reached; the comments say why. A new one must be examined."""
    closed = {
        # overridden
        "__doApplyCommand",
        "__parseChangeClusterRequest",
        # needs a message key that the codec does not have
        "__onMessageReceived",
        # only for entries so large that they are refused when proposed
        "__sendAppendEntries",
        # local calls that are never made; the codec and apply refuse their commands
        "setCodeVersion",
        "addNodeToCluster",
        "removeNodeFromCluster",
        # a decorator that no class here uses
        "replicated",
        "replicatedImpl",
        "newFunc",
    }
    assert functions_that_pickle() <= closed
    node = pysyncobj_node.PySyncObjNode
    for name in ("_SyncObj__doApplyCommand", "_SyncObj__parseChangeClusterRequest"):
        assert getattr(node, name) is not getattr(syncobj.SyncObj, name)


def test_pickled_pieces_and_forwarded_commands_are_never_sent():
    pieces = {
        "type": "append_entries",
        "transmission": "start",
        "data": b"",
        "term": 1,
        "commit_index": 1,
        "prevLogIdx": 1,
        "prevLogTerm": 0,
    }
    assert pysyncobj_messages.from_pysyncobj(pieces) is None
    for kind in ("apply_command", "apply_command_response", "timeout_now"):
        assert pysyncobj_messages.from_pysyncobj({"type": kind}) is None


@pytest.mark.slow
@pytest.mark.parametrize("kind", sorted(set(range(2, 256)) - {KIND_MEMBERSHIP}))
def test_command_of_another_kind_is_refused(kind):
    with pytest.raises(MalformedMessage):
        check_command(bytes([kind]) + b"payload")


def test_command_of_another_kind_in_the_log_stops_the_node():
    cluster = Cluster(LayeredNode, 1)
    node = cluster[1]
    node.campaign()
    cluster.step(rounds=2)
    node.core._node._applyCommand(b"\3" + b"pickle", None)
    with pytest.raises(NodeStopped, match="unknown kind"):
        cluster.step(rounds=3)


def test_largest_batch_is_below_the_size_that_is_pickled():
    config = RaftConfig()
    config.validate()
    assert config.batch_bytes_max * 5 // 4 <= config.append_bytes_max


def test_another_version_is_refused():
    check_version()
    with pytest.raises(UnsupportedPySyncObj, match=r"pip install pysyncobj==0\.3\.17"):
        check_version("0.3.18")


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("heartbeat_interval_ms", 100),
        ("election_timeout_min_ms", 600),
        ("leader_fallback_ms", 80),
        ("batch_bytes_max", 1000),
        ("append_bytes_max", 1 << 20),
        ("append_bytes_max", 3 << 20),
        ("snapshot_entries", 1),
        ("queue_bytes_max", 0),
    ],
)
def test_invalid_configuration_is_refused(field, value):
    with pytest.raises(ValueError, match=r"."):
        RaftConfig(**{field: value}).validate()
