"""``consume`` reads whole batches, but prints and commits single records."""

import fcntl
import os
import subprocess
import sys

import pytest

from millstream import Consumer, Producer, TopicPartition
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.cli.records.record_output import enlarge_pipe

# "mixed" has batches of one record, then a batch of 1,200, and then batches of one record again.
SINGLE = 20
TOTAL = 1_240


def line(offset):
    key = f"k{offset}" if offset < SINGLE and offset % 2 else "-"
    headers = "h=1" if offset == TOTAL - 2 else ""
    return f"{offset} {key} {offset if offset != 4 else '-'} {headers}"


@pytest.fixture(scope="module")
def servers():
    with Cluster() as cluster, Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for offset in range(SINGLE):
            key = f"k{offset}" if offset % 2 else None
            producer.send_and_wait("mixed", None if offset == 4 else str(offset), key=key)
        producer.send_many("mixed", [str(one) for one in range(SINGLE, TOTAL - SINGLE)]).result()
        for offset in range(TOTAL - SINGLE, TOTAL):
            headers = [("h", b"1")] if offset == TOTAL - 2 else None
            producer.send_and_wait("mixed", str(offset), headers=headers)
        yield cluster.bootstrap_servers


@pytest.fixture
def consume(servers, capsys):
    def lines(*words):
        template = ["-f", "%o %k %v %h\\n", "-Z", "-"]
        assert main(["consume", "mixed", *words, *template, "-b", servers]) == 0
        return capsys.readouterr().out.splitlines()

    return lines


@pytest.mark.parametrize(
    ("words", "offsets"),
    [
        (["-e"], range(TOTAL)),
        (["-e", "-g", "whole"], range(TOTAL)),
        (["-n", "7"], range(7)),
        (["-n", str(TOTAL)], range(TOTAL)),
        (["-o", "25", "-n", "700"], range(25, 725)),
        (["--last", "30"], range(TOTAL - 30, TOTAL)),
    ],
)
def test_the_output_does_not_depend_on_the_batches(consume, words, offsets):
    assert consume(*words) == [line(offset) for offset in offsets]


@pytest.mark.parametrize(("option", "group"), [("-g{}", "member"), ("-Xgroup.id={}", "assigned")])
def test_a_limit_inside_a_batch_commits_only_the_printed_records(consume, servers, option, group):
    assert len(consume("-n", "610", option.format(group))) == 610
    with Consumer(bootstrap_servers=servers, group_id=group) as consumer:
        assert consumer.committed(TopicPartition("mixed", 0)) == 610


def test_the_sdk_combines_small_batches_and_skips_unwanted_columns(servers):
    options = {"bootstrap_servers": servers, "auto_offset_reset": "earliest"}
    with Consumer("mixed", max_poll_records=5, **options) as consumer:
        [first] = consumer.consume_batches(10)
        assert (first.offsets, first.keys) == (range(5), [None, b"k1", None, b"k3", None])
        [second] = consumer.consume_batches(10, keys=False)
        assert (second.offsets, second.keys) == (range(5, 10), None)
        assert consumer.getone().offset == 10
        consumer.seek_to_end()
        assert consumer.consume_batches(0.01) == []


def test_the_sdk_limits_the_uncompressed_size_of_the_batches_in_one_call(servers):
    with Producer(bootstrap_servers=servers, compression_type="gzip") as producer:
        for _ in range(6):
            producer.send_and_wait("packed", b"v", key=bytes(400_000))
    with Consumer("packed", bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        assert sum(map(len, consumer.consume_batches(10))) in (1, 2, 3)


@pytest.mark.slow
def test_a_closed_pipe_stops_consume_quietly_and_commits_nothing(servers):
    reading, writing = os.pipe()
    os.close(reading)
    command = [sys.executable, "-m", "millstream_server.cli", "consume", "mixed", "-g", "closed"]
    ran = subprocess.run(
        [*command, "-b", servers], stdout=writing, stderr=subprocess.PIPE, check=False, timeout=60
    )
    os.close(writing)
    assert (ran.stderr, ran.returncode) == (b"", 0)
    with Consumer(bootstrap_servers=servers, group_id="closed") as consumer:
        assert not consumer.committed(TopicPartition("mixed", 0))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can resize a pipe")
def test_a_pipe_is_enlarged_and_a_file_is_left_alone(tmp_path):
    reading, writing = os.pipe()
    with open(reading), open(writing, "w") as pipe, (tmp_path / "file").open("w") as file:
        enlarge_pipe(file)
        enlarge_pipe(pipe)
        assert fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ) >= 256 * 1024
