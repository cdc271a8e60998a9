"""``millstream ship --follow`` outlasts the outages of a real node."""

import subprocess
import sys

import pytest

from millstream import Admin, Parser
from tests.cluster.test_ship_files import User
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.full


def test_deleted_files_outlast_a_late_start_and_a_full_buffer_and_their_loss_is_reported(
    own_node, tmp_path, capsys
):
    user = User(own_node, tmp_path, capsys)
    messages = tmp_path / "stderr.txt"
    lines = [f"2026-01-05T08:00:00Z INFO {number} {'text ' * 20}end" for number in range(4000)]

    def write_and_delete(name, texts):
        user.write(name, "".join(f"{text}\n" for text in texts))
        wait_until(lambda: name.encode() in stored_positions(), f"the position of {name}")
        (tmp_path / name).unlink()

    def stored_positions():
        return b"".join(path.read_bytes() for path in tmp_path.glob("state/positions.db"))

    own_node.kill()
    command = [sys.executable, "-m", "millstream_server.cli", "ship", "-f", f"{tmp_path}/*.log"]
    command += ["-t", user.topic, "-b", own_node.address, "--state-dir", str(tmp_path / "state")]
    with user.processes, messages.open("w") as stderr:
        process = subprocess.Popen([*command, "-X", "buffer.memory=262144"], stderr=stderr)
        user.processes.enter_context(process)
        user.processes.callback(process.kill)
        write_and_delete("first.log", lines[:1])
        own_node.start()
        wait_until(lambda: user.run("search", "logs.*", codes=range(256)).out, "a line", 0.5)
        own_node.kill()
        write_and_delete("second.log", lines[1:])
        wait_until(lambda: "wait for the cluster" in messages.read_text(), "the stall")
        own_node.start()
        wait_until(lambda: set(user.find()) == set(lines), "all lines", 0.5)
        wait_until(lambda: "accepts records again" in messages.read_text(), "the recovery")
        own_node.kill()
        write_and_delete("third.log", ["lost"])
        process.terminate()
        process.wait(LIMIT_S)
    assert f"millstream: gap: {tmp_path}/third.log was removed" in messages.read_text()


def test_a_pipe_that_starts_during_an_outage_uses_the_parsers_once_the_cluster_is_back(
    own_node, tmp_path, capsys
):
    user = User(own_node, tmp_path, capsys)
    messages = tmp_path / "stderr.txt"
    parser = Parser("shop", pattern="<level>~<time>~<message>", time_layout="%d.%m.%y %Hh%M")
    with Admin(bootstrap_servers=own_node.address) as admin:
        admin.apply_parsers([parser])
    own_node.kill()
    command = [sys.executable, "-m", "millstream_server.cli", "ship", "--timezone", "UTC"]
    command += ["-t", user.topic, "-b", own_node.address, "--state-dir", str(tmp_path / "state")]
    with user.processes, messages.open("w") as stderr:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=stderr, bufsize=0)
        user.processes.enter_context(process)
        user.processes.callback(process.kill)
        process.stdin.write(b"INFO~31.01.26 12h00~early\n")
        wait_until(lambda: list(tmp_path.glob("state/spool/*/*.spool")), "the spooled line")
        own_node.start()
        wait_until(lambda: list(tmp_path.glob("state/parsers/*.json")), "the copy of the parsers")
        process.communicate(b"ERROR~31.01.26 12h01~no stock of\ntea\n", LIMIT_S)
    assert "without its new parsers" in messages.read_text()
    assert len(user.find()) == 2
    dated = user.find("--since", "2026-01-31T12:01Z", "--until", "2026-01-31T12:02Z")
    assert dated == ["ERROR~31.01.26 12h01~no stock of\ntea"]
