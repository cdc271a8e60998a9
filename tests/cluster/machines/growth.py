"""Follows docs/operating/growing.md while clients run, and then loses the first machine.

Usage: python -m tests.cluster.machines.growth FOLDER [STORED]

With STORED, the file that lists the contents, FOLDER/data must be a data folder of ``millstream
up``. Without it, the story begins with ``millstream up --secure``.
"""

import gzip
import json
import shutil
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic
from tests.cluster.group_readers import Ledger, Reader, Writer
from tests.cluster.machines.network import Machines
from tests.cluster.manual import ROOT, Example, examples
from tests.compatibility.stored import check_topic, read_commits
from tests.kafka.traffic import CLIENTS, PARTITIONS, Traffic
from tests.waiting import wait_until

ADDRESSES = {1: "10.0.0.1", 2: "10.0.0.2", 3: "10.0.0.3"}
LOCAL = "127.0.0.1:9092"
# The stored records are older than the default retention.
ENVIRONMENT = {"MILLSTREAM_LOG__RETENTION__MS": "-1"}
PATIENCE_MS = 300_000


def typed(code: str) -> Example:
    return Example("", "", "sh", code)


@contextmanager
def sdk_clients(login: dict[str, Any]) -> Iterator[Any]:
    """Run a producer and a group. Yields a function that waits until both make progress."""
    ledger = Ledger()
    writer = Writer(LOCAL, "live", 0.02, delivery_timeout_ms=PATIENCE_MS, **login)
    reader = Reader(LOCAL, "live", "live", ledger, "reader", session_timeout_ms=45_000, **login)

    def flow() -> None:
        wanted = {b"%d" % number for number in range(writer.sent, writer.sent + 50)}
        wait_until(lambda: reader.error is not None or wanted <= ledger.values, "new records", 0.2)

    yield flow
    acknowledged = writer.stop()
    assert not writer.failed, writer.failed
    ledger.wait_for(acknowledged, 90)
    reader.leave(90)
    ledger.check_order()
    assert len({(one.place, one.offset) for one in ledger.deliveries}) == len(acknowledged)


@contextmanager
def kafka_clients() -> Iterator[Any]:
    """The same with librdkafka."""
    traffic = Traffic("127.0.0.1:9093", "live-kafka")
    sending, reading = (
        threading.Thread(target=work, args=(traffic, {}), daemon=True)
        for work in CLIENTS["confluent-kafka"]
    )
    sending.start()
    reading.start()

    def flow() -> None:
        now_s = time.monotonic()
        wait_until(lambda: traffic.flows_after(now_s), "new records of Kafka's clients")

    yield flow
    traffic.stop_sending.set()
    sending.join()
    wait_until(lambda: not traffic.lost(), "all records of Kafka's clients")
    traffic.stop_reading.set()
    reading.join()
    counts = traffic.counts()
    assert not any(counts[key] for key in ("failed", "duplicated", "out_of_order")), counts


def secured(machines: Machines, page: list[Example], settings: str) -> str:
    """Follow the section for a secured folder, and return the first node's settings."""
    commands, lines = (one for one in page if one.heading == "With security on")
    machines[ADDRESSES[1]].check(commands)
    security = machines.folder(ADDRESSES[1]) / "security"
    for node_id in (2, 3):
        others = shutil.ignore_patterns("ca.key", "node.key", f"node-[!{node_id}].key")
        shutil.copytree(security, machines.folder(ADDRESSES[node_id]) / "security", ignore=others)
    properties = (security / "node-1.properties").read_text()
    cluster_id = properties.partition("cluster.id=")[2].split()[0]
    return settings.replace(
        "plaintext.allow = true\n", lines.code.replace("CLUSTER_ID", cluster_id)
    )


def grow(machines: Machines, is_secured: bool) -> None:
    """Run the commands of the page."""
    page = examples(ROOT / "docs/operating/growing.md")
    file, serve, join, add, replicate = (one for one in page if one.heading[0].isdigit())
    settings = secured(machines, page, file.code) if is_secured else file.code
    first = machines[ADDRESSES[1]]
    first.check(replace(file, code=settings))
    first.close(signal.SIGINT)
    first.start(serve)
    for node_id in (2, 3):
        own = settings.replace("node.id = 1", f"node.id = {node_id}")
        own = own.replace('listeners = "10.0.0.1', f'listeners = "{ADDRESSES[node_id]}')
        terminal = machines[ADDRESSES[node_id]]
        terminal.check(replace(file, code=own.replace("/node-1.", f"/node-{node_id}.")))
        format_, serve_new = join.code.splitlines()
        terminal.check(typed(format_))
        terminal.start(typed(serve_new))
    operator = first if is_secured else machines[ADDRESSES[3]]
    if is_secured:
        operator.check(typed("export MILLSTREAM_CONFIG=millstream-data/security/admin.properties"))
    for command in (*add.code.splitlines(), *replicate.code.splitlines()):
        operator.check(typed(f"{command} --timeout 55s"))


def main(folder: Path, stored_path: str = "") -> None:
    machines = Machines(folder, ENVIRONMENT)
    data = machines.folder(ADDRESSES[1]) / "millstream-data"
    login: dict[str, Any] = {}
    if stored_path:
        (folder / "data").rename(data)
    else:
        login = {
            "security_protocol": "SSL",
            "ssl_ca_location": str(data / "security/ca.pem"),
            "token_file": str(data / "security/admin.token"),
        }
    machines[ADDRESSES[1]].start(
        typed("millstream up" if stored_path else "millstream up --secure")
    )
    patient = {"default_api_timeout_ms": PATIENCE_MS, **login}
    with Admin(bootstrap_servers=LOCAL, **patient) as admin:
        admin.create_topics([NewTopic(name, PARTITIONS) for name in ("live", "live-kafka")])
    with ExitStack() as clients:
        flows = [clients.enter_context(sdk_clients(patient))]
        if stored_path:
            flows.append(clients.enter_context(kafka_clients()))
        for step in (lambda: None, lambda: grow(machines, is_secured=not stored_path)):
            step()
            for flow in flows:
                flow()
        with Admin(bootstrap_servers=LOCAL, **patient) as admin:
            assert [one.node_id for one in admin.describe_quorum().nodes] == [1, 2, 3]
        machines.lose(ADDRESSES[1])
        if stored_path:
            up = "! millstream up 2>error && grep 'millstream serve' error"
            machines[ADDRESSES[1]].check(typed(up))
        for flow in flows:
            flow()
    if stored_path:
        stored = json.loads(gzip.decompress(Path(stored_path).read_bytes()))
        survivor = f"{ADDRESSES[2]}:9092"
        for topic, rows in stored["topics"].items():
            check_topic(survivor, topic, rows)
        for group, commits in stored["groups"].items():
            assert read_commits(survivor, group) == {(name, part): at for name, part, at in commits}


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
