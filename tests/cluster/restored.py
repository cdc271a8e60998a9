"""Takes backups, and reads what a restore has brought back."""

import subprocess
import sys

from millstream import Admin, Consumer, TopicPartition
from tests.waiting import wait_until


def command(servers, *words):
    """Run the command line, and return its output."""
    line = [sys.executable, "-m", "millstream_server.cli", *words, "--bootstrap-servers", servers]
    done = subprocess.run(line, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def committed_values(topic, **client):
    """Return the values below the high watermarks, by partition and offset."""
    with Admin(**client) as admin:
        count = len(admin.describe_topics([topic])[0].partitions)
    partitions, found = [TopicPartition(topic, number) for number in range(count)], {}
    with Consumer(**client, isolation_level="read_uncommitted") as consumer:
        ends = consumer.end_offsets(partitions)
    with Consumer(**client, auto_offset_reset="earliest") as consumer:
        consumer.assign(partitions)

        def has_all():
            for record in consumer.consume(10_000, timeout=0.05):
                found[record.partition, record.offset] = record.value
            return all(consumer.position(each) >= ends[each] for each in partitions)

        wait_until(has_all, f"the end of {topic}", pause_s=0)
    return found


def wait_until_restored(admin):
    """Wait until no partition needs the backup."""
    wait_until(
        lambda: "RESTOR" not in str(admin.describe_health()),
        lambda: str(admin.describe_health()),
        pause_s=0.1,
    )
