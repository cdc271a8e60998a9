"""``millstream up`` announces an address that works, whatever its listeners are."""

import json
import subprocess
import sys

import pytest

from millstream import Admin, OffsetSpec, TopicPartition


@pytest.mark.parametrize("admin_listener", ["", "127.0.0.1:0"])
def test_it_announces_itself_without_a_known_admin_port(tmp_path, admin_listener):
    command = [sys.executable, "-m", "millstream_server.cli", "up", "--format", "jsonl"]
    command += ["--data", str(tmp_path), "-X", "listeners=127.0.0.1:0"]
    command += ["-X", f"admin.listener={admin_listener}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as up:
        try:
            address = json.loads(up.stdout.readline())["bootstrapServers"]
            with Admin(bootstrap_servers=address) as admin:
                assert not admin.list_topics()
        finally:
            up.terminate()
    assert up.returncode == 0


@pytest.mark.full
def test_the_sample_history_is_stored_before_a_search_is_suggested(tmp_path):
    command = [sys.executable, "-m", "millstream_server.cli", "up", "--sample"]
    command += ["--data", str(tmp_path), "-X", "listeners=127.0.0.1:0", "-X", "admin.listener="]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as up:
        try:
            address = up.stdout.readline().removeprefix("Millstream is up at ").partition(",")[0]
            assert f"millstream search -b {address} @logs" in up.stdout.readline()
            partition = TopicPartition("logs.shop", 0)
            with Admin(bootstrap_servers=address) as admin:
                assert admin.list_offsets({partition: OffsetSpec.latest()})[partition].offset > 1000
        finally:
            up.terminate()
    assert up.returncode == 0
