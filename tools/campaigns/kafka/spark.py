"""``make campaign NAME=kafka-spark``: Spark Structured Streaming reads one topic and writes
another.

The job runs twice, the second time from its checkpoint, and every record must arrive exactly once.
Spark is a download of half a gigabyte, and PROGRAMS names a folder in which to keep it for the next
run.
"""

import os
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import closing
from pathlib import Path

from millstream_server.local_cluster import LocalCluster
from tests.kafka.clients.client import Record
from tests.kafka.native import Native
from tests.repository import ROOT
from tools.benchmarks.peers.install import NotInstalledError, program, run
from tools.figures import print_result, progress

_VERSION = "4.3.0"
# Spark's Kafka connector, and its dependencies that Spark does not include.
_JARS = (
    f"org.apache.spark:spark-sql-kafka-0-10_2.13:{_VERSION}",
    f"org.apache.spark:spark-token-provider-kafka-0-10_2.13:{_VERSION}",
    "org.apache.kafka:kafka-clients:3.9.2",
    "org.apache.commons:commons-pool2:2.13.1",
)
_COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy"
_PARTITIONS = 3
_RECORDS = 10_000
_TIMEOUT_S = 600


def _install(spark: Path) -> None:
    for jar in _JARS:
        goal = [_COPY, f"-Dartifact={jar}", f"-DoutputDirectory={spark / 'jars'}"]
        run([program("mvn"), "--quiet", "--batch-mode", *goal])
    if not (spark / "pyspark").exists():
        run(
            [sys.executable, "-m", "pip", "install", "--target", str(spark), f"pyspark=={_VERSION}"]
        )


def _copy_twice(native: Native, spark: Path, folder: str) -> dict[str, int]:
    source, sink, expected = native.topic(_PARTITIONS), native.topic(), Counter()
    job = [
        sys.executable,
        ROOT / "tests/kafka/spark_job.py",
        native.kafka_bootstrap,
        source,
        sink,
        spark / "jars",
    ]
    own = {"PYTHONPATH": spark, "SPARK_HOME": spark / "pyspark", "SPARK_LOCAL_IP": "127.0.0.1"}
    for turn in (b"first", b"second"):
        for partition in range(_PARTITIONS):
            sent = [Record(b"%d" % partition, b"%b %d" % (turn, at)) for at in range(_RECORDS)]
            native.produce(source, sent, partitions=[partition])
            expected.update((one.key, one.value.upper()) for one in sent)
        subprocess.run(job, cwd=folder, env=os.environ | own, timeout=_TIMEOUT_S, check=True)
    arrived = Counter((one.key, one.value) for one in native.consume(sink))
    return {
        "records": expected.total(),
        "lost": (expected - arrived).total(),
        "too_many": (arrived - expected).total(),
    }


def main() -> int:
    with tempfile.TemporaryDirectory(prefix="millstream-spark-") as folder:
        spark = Path(os.environ.get("PROGRAMS") or folder, f"spark-{_VERSION}").absolute()
        progress(f"installing Spark {_VERSION}")
        try:
            _install(spark)
        except NotInstalledError as error:
            progress(f"Spark cannot be installed: {error}")
            return 1
        with LocalCluster.create(Path(folder, "cluster"), metadata=1, coordinators=1) as cluster:
            cluster.start()
            with closing(Native(cluster.bootstrap_servers, cluster.kafka_bootstrap)) as native:
                counts = _copy_twice(native, spark, folder)
    print_result({"spark": _VERSION, **counts})
    return int(bool(counts["lost"] or counts["too_many"]))


if __name__ == "__main__":
    sys.exit(main())
