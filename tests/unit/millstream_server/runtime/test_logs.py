"""Each log line is a JSON object with the node's id, also for lines of libraries."""

import ast
import json
import subprocess
import sys
from pathlib import Path

import pytest

import millstream_metadata
import millstream_raft
import millstream_server

pytestmark = pytest.mark.slow

PROGRAM = """
import logging, structlog
from millstream_server.runtime.monitoring.logging_setup import configure_logging
configure_logging("json", "info", node_id=7)
structlog.get_logger().warning("disk is full", free_bytes=0)
structlog.get_logger().debug("not logged")
try:
    raise ValueError("no")
except ValueError:
    structlog.get_logger().exception("failed")
    logging.getLogger("asyncio").exception("a library failed")
"""
DECODES_CREDENTIALS = """
from hpack import Encoder
from millstream.transport.header_fields import FieldDecoder
from millstream_server.runtime.monitoring.logging_setup import configure_logging
block = Encoder().encode([("authorization", "Bearer secret")])
configure_logging("json", "debug")
FieldDecoder().decode(block)
"""
QUOTES_A_CLIENT = r"""
import logging, structlog
from millstream_server.runtime.monitoring.logging_setup import configure_logging
configure_logging("console", "info")
name = "a\x1b]0;title\x07"
structlog.get_logger().info(name, group=name + "\nforged", groups=[name], exc_info=ValueError(name))
logging.getLogger("asyncio").warning("%s", name)
"""
FILLS_ITS_LOG = """
import resource, structlog
from millstream_server.runtime.monitoring.logging_setup import configure_logging
configure_logging("json", "info")
limits = resource.getrlimit(resource.RLIMIT_FSIZE)
resource.setrlimit(resource.RLIMIT_FSIZE, (10, limits[1]))
for _ in range(3):
    structlog.get_logger().info("while full")
resource.setrlimit(resource.RLIMIT_FSIZE, limits)
structlog.get_logger().info("afterwards")
"""
# The key "reason" always says why something happened.
OTHER_NAMES_OF_REASON = {"error", "why", "cause"}


def test_a_log_that_cannot_be_written_raises_nothing_and_is_reported_later(tmp_path) -> None:
    with (tmp_path / "log").open("w") as log:
        subprocess.run([sys.executable, "-Bc", FILLS_ITS_LOG], stderr=log, check=True, timeout=60)
    line, report = map(json.loads, (tmp_path / "log").read_text().splitlines()[-2:])
    assert (line["event"], report["event"]) == ("afterwards", "writing the log failed")
    assert report["line_count"] in (2, 3)  # An unbuffered stream ignores the first, short write.


def test_every_line_is_json_with_the_node_id_also_those_of_libraries() -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True, timeout=60
    )
    lines = [json.loads(line) for line in done.stderr.splitlines()]
    assert [line["event"] for line in lines] == ["disk is full", "failed", "a library failed"]
    assert {line["node_id"] for line in lines} == {7}
    assert "ValueError: no" in lines[1]["exception"]
    assert "ValueError: no" in lines[2]["exception"]
    assert all(line["timestamp"] and line["level"] for line in lines)


def test_the_console_format_escapes_control_characters() -> None:
    command = [sys.executable, "-c", QUOTES_A_CLIENT]
    logged = subprocess.run(command, capture_output=True, check=True, timeout=60).stderr
    assert logged.count(rb"a\x1b]0;title\x07") == 5
    assert b"\nforged" not in logged


def test_the_debug_level_does_not_log_the_headers_of_requests() -> None:
    command = [sys.executable, "-c", DECODES_CREDENTIALS]
    assert not subprocess.run(command, capture_output=True, check=True, timeout=60).stderr


def test_log_calls_name_partitions_and_reasons_alike() -> None:
    found = 0
    for package in (millstream_server, millstream_metadata, millstream_raft):
        for path in Path(str(package.__file__)).parent.rglob("*.py"):
            for call in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
                if not (
                    isinstance(call, ast.Call)
                    and isinstance(call.func, ast.Attribute)
                    and isinstance(call.func.value, ast.Name)
                    and call.func.value.id == "_log"
                ):
                    continue
                found += 1
                fields = {keyword.arg: keyword.value for keyword in call.keywords}
                place = f"{path.name}:{call.lineno}"
                assert not fields.keys() & OTHER_NAMES_OF_REASON, place
                # The partition is a number, and its topic has a key of its own.
                assert not isinstance(fields.get("partition"), ast.Call | ast.JoinedStr), place
                assert "partition" not in fields or fields.keys() & {"topic", "topic_id"}, place
    assert found > 50
