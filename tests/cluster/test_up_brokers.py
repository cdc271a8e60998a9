"""``millstream up --brokers``: what it prints, an outage with ``--no-restart``, and Prometheus."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from urllib.request import urlopen

import pytest

from millstream_server.local_cluster import NodeProcess, ReservedPorts
from tests.fakes.interfaces import ports_in_a_row
from tests.programs import installed

pytestmark = pytest.mark.full

PATIENCE_S = 120
NODES = {"metadata 1", "metadata 2", "metadata 3", "broker 4", "coordinator 5", "coordinator 6"}


def read_until(stream, part):
    text = ""
    while part not in text:
        line = stream.readline()
        assert line, text
        text += line
    return text


def wait_until_scraped(address, down):
    """Wait until Prometheus reaches every node, except those that are ``down``."""
    expected = {node: "0" if node in down else "1" for node in NODES}
    query = f"http://{address}/api/v1/query?query=up{{job='millstream',cluster='local'}}"
    found, deadline_s = {}, time.monotonic() + PATIENCE_S
    while found != expected:
        assert time.monotonic() < deadline_s, found
        time.sleep(0.1)
        with suppress(OSError), urlopen(query, timeout=PATIENCE_S) as response:
            series = json.load(response)["data"]["result"]
            found = {one["metric"]["node"]: one["value"][1] for one in series}


def test_a_killed_node_stays_down_until_asked_for_and_prometheus_follows_it(tmp_path):
    prometheus, promtool = (installed(name, "prometheus") for name in ("prometheus", "promtool"))
    folder = tmp_path / "my data"
    with ExitStack() as stack:
        port = stack.enter_context(ports_in_a_row(2))
        command = [sys.executable, "-m", "millstream_server.cli", "up", "--brokers", "1"]
        command += ["--secure", "--no-restart", "--data", str(folder), "--port", str(port)]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        up = stack.enter_context(subprocess.Popen(command, text=True, **pipes))
        stack.callback(up.communicate)
        stack.callback(up.terminate)
        text = read_until(up.stdout, "OTLP_HEADERS")
        assert f"The console is at https://127.0.0.1:{port}\n" in text
        pids = dict(re.findall(r"  (\w+ \d) +pid (\d+)", text))
        assert pids.keys() == NODES

        subprocess.run([promtool, "check", "config", folder / "prometheus.yml"], check=True)
        address = f"127.0.0.1:{stack.enter_context(ReservedPorts()).take()}"
        flags = shlex.split(re.search(r"  prometheus (.*)", text)[1])
        flags = [flag.replace("127.0.0.1:9090", address) for flag in flags]
        server = NodeProcess([prometheus, *flags], tmp_path / "log", outlive_parent=False)
        server.start()
        stack.callback(server.kill)

        os.kill(int(pids["coordinator 6"]), signal.SIGKILL)
        note = read_until(up.stderr, "coordinator 6 exited")
        assert f"kill -USR1 {up.pid}\n" in note
        wait_until_scraped(address, down={"coordinator 6"})

        up.send_signal(signal.SIGUSR1)
        read_until(up.stderr, "coordinator 6 restarted as process")
        wait_until_scraped(address, down=set())
    assert up.returncode == 0
