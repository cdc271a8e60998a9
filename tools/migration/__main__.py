"""``make campaign NAME=migration``: follows docs/operating/migrating.md with a real Kafka, there
and back.

It runs the guide's commands with the files in deploy/mirrormaker while a producer and two groups
are running. After each direction it compares every record, topic setting and group offset, and it
fails if there is any difference.

KAFKA_VERSION selects the version of Kafka and MirrorMaker, which come from Maven Central. PROGRAMS
names a folder in which to keep them for the next run. FOLDER names a new folder in which to keep
the data and the logs.
"""

import os
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from millstream_server.local_cluster import LocalCluster
from tools.benchmarks.peers.install import NotInstalledError
from tools.benchmarks.peers.servers.peer import StartError
from tools.figures import print_result, progress
from tools.migration import content
from tools.migration.cluster import Cluster
from tools.migration.cutover import Applications
from tools.migration.guide import Guide, Step
from tools.migration.kafka import Kafka
from tools.migration.waiting import MigrationError

_BROKERS = 3


def _there_and_back(programs: Path, folder: Path) -> dict[str, Any]:
    with ExitStack() as stack:
        progress("starting Kafka and Millstream")
        (folder / "kafka").mkdir(parents=True)
        servers = Kafka(programs, folder / "kafka")
        stack.callback(servers.stop)
        servers.start()
        scripts = folder / "bin"
        servers.write_scripts(scripts)
        nodes = stack.enter_context(
            LocalCluster.create(folder / "millstream", metadata=1, brokers=_BROKERS, coordinators=1)
        )
        nodes.start()
        kafka = Cluster("Kafka", servers.connection["bootstrap"], servers.nodes)
        millstream = Cluster("Millstream", nodes.kafka_bootstrap, _BROKERS)

        progress("filling Kafka")
        content.fill(kafka)
        applications = stack.enter_context(closing(Applications(folder)))
        applications.start(kafka)
        there = applications.move(Guide(kafka, millstream, scripts), left_out=())

        content.write_in_millstream(millstream, nodes.bootstrap_servers)
        guide = Guide(millstream, kafka, scripts)
        guide.run(Step.BACK)
        back = applications.move(guide, left_out=content.LEFT_OUT)
        orders = applications.finish(kafka)
    differences = applications.differences
    return {"to_millstream": there, "to_kafka": back, "orders": orders, "differences": differences}


def main() -> int:
    with tempfile.TemporaryDirectory(prefix="millstream-migration-") as temporary:
        programs = Path(os.environ.get("PROGRAMS") or temporary, f"mirrormaker-{Kafka.version}")
        folder = Path(os.environ.get("FOLDER") or temporary)
        try:
            progress(f"installing Kafka {Kafka.version}")
            Kafka.install(programs.absolute())
            result = _there_and_back(programs.absolute(), folder.absolute())
        except (NotInstalledError, StartError, MigrationError, TimeoutError) as error:
            progress(f"the migration failed: {error}")
            return 1
    for difference in result["differences"]:
        progress(difference)
    print_result({"kafka": Kafka.version, **result})
    return int(bool(result["differences"]))


if __name__ == "__main__":
    sys.exit(main())
