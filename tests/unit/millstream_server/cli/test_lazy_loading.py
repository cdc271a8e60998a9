"""A command imports only the modules that it needs, because imports dominate its start-up time."""

import json
import subprocess
import sys

import pytest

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


def imported_by(*arguments, prelude=""):
    done = subprocess.run(
        [sys.executable, "-c", prelude + _RUN_AND_LIST_MODULES, *arguments],
        capture_output=True,
        text=True,
        check=True,
    )
    return set(json.loads(done.stdout.splitlines()[-1]))


def command_modules(modules):
    return {name.removeprefix(_COMMANDS) for name in modules if name.startswith(_COMMANDS)}


def test_serve_imports_no_other_command_and_no_client(tmp_path):
    folder = ("--data", str(tmp_path))
    ports = ("--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0")
    assert command_modules(imported_by("format", *folder)) == {"node"}
    modules = imported_by("serve", *folder, *ports, prelude=_STOP_WHEN_READY)
    assert command_modules(modules) == {"node"}
    assert "millstream_server.storage" in modules
    assert not modules & {
        "yaml",
        "typer.rich_utils",
        "millstream._admin.sync_admin",
        "millstream._consumer.sync_consumer",
        "millstream._producer.sync_producer",
        "millstream_server.cli.admin",
        "millstream_server.cli.records",
        "millstream_server.cli.segments",
        "millstream_server.local_cluster",
    }


@pytest.mark.parametrize(
    ("arguments", "module"),
    [(("topic", "list"), "topic"), (("produce", "t", "-f", __file__), "produce")],
)
def test_a_client_command_imports_no_other_command_and_no_server(arguments, module):
    # The invalid setting stops the command after it has imported its client.
    modules = imported_by(*arguments, "-X", "no.such.setting=1")
    assert command_modules(modules) - {"topic_config"} == {module}
    assert "grpc" in modules
    assert not modules & {
        "rich",
        "yaml",
        "structlog",
        "millstream._consumer.sync_consumer",
        "millstream_raft",
        "millstream_server.node",
        "millstream_server.storage",
    }
