"""Runs the examples of the Go SDK, and its cases that the shared scenarios do not have."""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.repository import ROOT
from tests.sdks.conftest import Stage
from tests.sdks.driver import PATIENCE_S, record, values
from tests.sdks.steps import committed, numbered, numbers

SDK = ROOT / "client_sdk/go"
pytestmark = pytest.mark.slow
in_go = pytest.mark.parametrize(
    "language", [pytest.param("go", marks=pytest.mark.full)], indirect=True
)


@contextmanager
def example(name: str, folder: Path, stage: Stage, topic: str) -> Iterator[subprocess.Popen[bytes]]:
    """Build and start an example. Its group has the topic's name."""
    build = ["go", "build", "-buildvcs=false", "-o", str(folder), f"./examples/{name}"]
    subprocess.run(build, cwd=SDK, check=True)
    command = [str(folder / name), "-broker", stage.address, "-topic", topic]
    command += [] if name == "produce" else ["-group", topic]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe) as process:
        try:
            yield process
        finally:
            process.kill()


def read_and_interrupt(process: subprocess.Popen[bytes], count: int) -> list[bytes]:
    """Return the first lines of an example, which must then exit without a warning."""
    assert process.stdout
    lines = [process.stdout.readline().strip() for _ in range(count)]
    process.send_signal(signal.SIGINT)
    assert process.communicate(timeout=PATIENCE_S) == (b"", b"")
    assert process.returncode == 0
    return lines


def test_the_go_readme_quotes_its_examples() -> None:
    readme = (SDK / "README.md").read_text()
    quotes = re.findall(r"\[example\]\((.+?)\).*?```go\n(.*?)```", readme, re.DOTALL)
    assert len(quotes) == 2
    for name, code in quotes:
        assert code in (SDK / name).read_text()


@in_go
def test_the_consume_example_commits_every_line_after_a_signal(stage, tmp_path):
    topic = stage.topic()
    with example("produce", tmp_path, stage, topic) as producer:
        producer.communicate(b"\n".join(numbers(10)), PATIENCE_S)
        assert producer.returncode == 0
    with example("consume", tmp_path, stage, topic) as consumer:
        assert read_and_interrupt(consumer, 10) == numbers(10)
    assert committed(stage, topic) == 10


@in_go
def test_the_workers_example_commits_every_record_after_a_signal(stage, tmp_path):
    topic = stage.topic(6)
    stage.driver().producer().deliver(numbered(topic, 60, partitions=6))
    with example("workers", tmp_path, stage, topic) as workers:
        assert sorted(map(int, read_and_interrupt(workers, 60))) == [n * n for n in range(60)]
    assert committed(stage, topic) == 60


@in_go
def test_the_workers_example_commits_no_record_that_waits_in_a_channel(stage, tmp_path):
    topic = stage.topic()
    sent = [*numbered(topic, 3), record(topic, b"three"), *numbered(topic, 4, 1_000)]
    stage.driver().producer().deliver(sent)
    with example("workers", tmp_path, stage, topic) as workers:
        printed, logged = workers.communicate(timeout=PATIENCE_S)
    assert (workers.returncode, printed) == (1, b"0\n1\n4\n")
    assert b'parsing "three"' in logged
    assert committed(stage, topic) == 3


@in_go
def test_fails_only_the_record_whose_timestamp_is_rejected(stage):
    topic = stage.topic(configs={"message.timestamp.before.max.ms": "3600000"})
    driver = stage.driver().producer(linger_ms=60_000)
    driver.deliver(numbered(topic, 1))
    driver.consumer(topic)
    day_before_ms = driver.read(1)[0]["timestamp_ms"] - 86_400_000
    late = record(topic, b"late", timestamp_ms=day_before_ms)
    driver.send([*numbered(topic, 1, 20), late, *numbered(topic, 20, 40)])
    assert [n for n, result in enumerate(driver.flush()) if "error" in result] == [19]
    assert values(driver.read(39)) == numbers(1, 40)


@in_go
def test_follows_partitions_that_are_added_to_a_topic(stage):
    topic = stage.topic()
    alone = stage.driver().producer().consumer(topic, auto_offset_reset="latest")
    member = stage.driver().consumer(topic, group_id=topic)
    alone.deliver(numbered(topic, 1))
    assert values(alone.read(1)) == values(member.read(1)) == [b"0"]
    stage.admin.create_partitions({topic: 2})
    count = 1
    while alone.deliver([record(topic, b"new")])[0]["partition"] == 0:
        count += 1
    assert values(alone.read(count)) == values(member.read(count)) == [b"new"] * count
