"""A command imports only the modules that it needs, because imports dominate its start-up time."""

import json
import subprocess
import sys

import pytest

from millstream_server.cli.command_tree import COMMANDS, Command
from millstream_server.local_cluster import ReservedPorts

pytestmark = pytest.mark.slow

_COMMANDS = "millstream_server.cli.commands."
_RUN_AND_LIST_MODULES = """
import json, sys
from millstream_server.cli.start import main
main()
print(json.dumps(sorted(sys.modules)))
"""
# SIGTERM stops the node as soon as it is ready.
_STOP_WHEN_READY = """
import os, signal
from millstream_server.node import run
run_node = run.run_node
run.run_node = lambda *arguments: run_node(*arguments, lambda: os.kill(os.getpid(), signal.SIGTERM))
"""
# A broker or coordinator without a quorum never becomes ready, so this stops it once it serves.
_STOP_WHEN_STARTED = """
import asyncio, os, signal
from millstream_server.node.node import Node
async def stop(node):
    os.kill(os.getpid(), signal.SIGTERM)
    await asyncio.Event().wait()
Node.become_ready = stop
"""
_USE_EACH_SCHEMA_FORMAT = """
import json, sys, grpc
from millstream.testing import Cluster
from millstream.v1 import schema_service_pb2 as pb, schema_service_pb2_grpc as rpc
texts = {"AVRO": '"int"', "JSON": "{}", "PROTOBUF": 'syntax = "proto3"; message M {}'}
with Cluster(1) as cluster, grpc.insecure_channel(cluster.bootstrap_servers) as channel:
    for kind, text in texts.items():
        schema = pb.Schema(type=f"SCHEMA_TYPE_{kind}", text=text)
        stub = rpc.SchemaServiceStub(channel)
        stub.RegisterSchema(pb.RegisterSchemaRequest(subject=kind, schema=schema))
        stub.CheckSchema(pb.CheckSchemaRequest(subject=kind, schema=schema, version=1))
print(json.dumps(sorted(sys.modules)))
"""
_MODULES_BY_ROLE = {
    "broker": {"millstream_server.node.broker_app", "millstream_server.storage.directory"},
    "coordinator": {"millstream_server.node.coordinator_app", "re2"},
    "metadata": {"millstream_server.metadata.app", "pysyncobj"},
}


def imported_by(*arguments, prelude=""):
    done = subprocess.run(
        [sys.executable, "-c", prelude + _RUN_AND_LIST_MODULES, *arguments],
        capture_output=True,
        text=True,
        check=True,
    )
    return set(json.loads(done.stdout.splitlines()[-1]))


def modules_in_table(entries=COMMANDS):
    for entry in entries:
        if isinstance(entry, Command):
            yield "millstream_server." + entry.function.partition(":")[0]
        else:
            yield from modules_in_table(entry.commands)


def command_modules(modules):
    """Return those of the modules that hold the function of a command."""
    return {name.removeprefix(_COMMANDS) for name in modules.intersection(modules_in_table())}


def subjects(modules):
    """Return the packages of commands from which any module was imported."""
    names = (name.removeprefix(_COMMANDS) for name in modules if name.startswith(_COMMANDS))
    return {name.partition(".")[0] for name in names}


def test_serve_imports_no_other_command_and_no_client(tmp_path):
    folder = ("--data", str(tmp_path))
    ports = ("--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0")
    modules = imported_by("format", *folder)
    assert command_modules(modules) == {"nodes.node"}
    assert "structlog" in modules
    assert "rich" not in modules
    modules = imported_by("serve", *folder, *ports, prelude=_STOP_WHEN_READY)
    assert command_modules(modules) == {"nodes.node"}
    assert subjects(modules) == {"nodes", "security"}
    assert "millstream_server.storage" in modules
    assert not modules & {
        "javaproperties",
        "ruamel.yaml",
        "tomlkit",
        "typer.rich_utils",
        "millstream._admin.sync_admin",
        "millstream._consumer.sync_consumer",
        "millstream._producer.sync_producer",
        "millstream_server.cli.admin",
        "millstream_server.cli.records",
        "millstream_server.cli.commands.nodes.segments",
        "millstream_server.local_cluster",
    }


def test_a_node_that_serves_schemas_imports_no_library_of_their_formats():
    program = [sys.executable, "-c", _USE_EACH_SCHEMA_FORMAT]
    modules = set(json.loads(subprocess.check_output(program).splitlines()[-1]))
    assert "millstream_server.schemas.serving.servicer" in modules
    # `grpc` imports the empty package `grpc_tools` if it is installed.
    assert not modules & {"avro", "fastavro", "grpc_tools._protoc_compiler", "jsonschema"}


@pytest.mark.sampled
@pytest.mark.parametrize("role", _MODULES_BY_ROLE)
def test_a_node_imports_only_its_roles(role, tmp_path):
    node = ["--data", str(tmp_path), "--roles", role, "--cluster-id", "lazy"]
    ports = ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]
    with ReservedPorts() as reserved:
        if role == "metadata":
            imported_by("format", *node)
        else:
            node += ["--voters", f"2@127.0.0.1:{reserved.take_all([0])[0]}"]
        modules = imported_by("serve", *node, *ports, prelude=_STOP_WHEN_STARTED)
    assert modules & set().union(*_MODULES_BY_ROLE.values()) == _MODULES_BY_ROLE[role]
    assert "millstream_server.kafka" not in modules


@pytest.mark.parametrize(
    ("arguments", "module"),
    [
        (("topic", "list"), "topics.topic"),
        (("produce", "t", "-f", __file__), "records.produce"),
        (("search", "t"), "logs.search"),
    ],
)
def test_a_client_command_imports_no_other_command_and_no_server(arguments, module):
    # The invalid setting stops the command after it has imported its client.
    modules = imported_by(*arguments, "-X", "no.such.setting=1")
    assert command_modules(modules) - {"topics.config"} == {module}
    assert "grpc" in modules
    assert not modules & {
        "rich",
        "javaproperties",
        "ruamel.yaml",
        "tomlkit",
        "structlog",
        "millstream._consumer.sync_consumer",
        "millstream_raft",
        "millstream_server.node",
        "millstream_server.storage",
    }


def test_the_commands_of_clients_load_without_the_modules_that_windows_lacks():
    commands = (
        "records.produce",
        "records.consume",
        "topics.topic",
        "groups.group",
        "clusters.cluster",
        "clusters.quorum",
        "logs.search",
        "logs.tail",
    )
    program = "import sys; sys.modules['fcntl'] = sys.modules['resource'] = None; import "
    subprocess.run(
        [sys.executable, "-c", program + ", ".join(_COMMANDS + one for one in commands)], check=True
    )
