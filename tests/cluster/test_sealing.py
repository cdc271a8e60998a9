"""A real broker seals a log topic in a worker process, as docs/operating/log-storage.md says."""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from millstream import Consumer, Producer
from millstream_server.local_cluster import LocalCluster
from tests.cluster.manual import Example, Terminal, examples
from tests.cluster.scraping import scrape
from tests.repository import ROOT
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed

pytestmark = pytest.mark.slow

LINES = [
    json.dumps({"level": "info" if number % 10 else "error", "msg": f"order {number}"}).encode()
    for number in range(1000)
]


def write_sealed(cluster: LocalCluster) -> None:
    """Write one batch, so that no merge changes the files afterwards."""
    with Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=20_000) as producer:
        for line in LINES:
            producer.send("logs", line)
    wait_until_sealed(cluster.bootstrap_servers, "logs")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    folder = tmp_path_factory.mktemp("sealing") / "cluster"
    with LocalCluster.create(
        folder, metadata=1, brokers=1, coordinators=1, config=SEAL_AT_ONCE
    ) as cluster:
        cluster.start()
        write_sealed(cluster)
        yield cluster


@pytest.fixture
def terminal(cluster: LocalCluster, tmp_path: Path) -> Iterator[Terminal]:
    (tmp_path / "millstream-data").symlink_to(cluster.node("broker-1").config["data.dir"])
    environment = {"MILLSTREAM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}
    with closing(Terminal(tmp_path, environment)) as terminal:
        yield terminal


def test_duckdb_reads_the_files_that_describe_shows(terminal: Terminal, tmp_path: Path) -> None:
    terminal.check(Example("", "", "sh", "millstream topic describe logs > described"))
    *_, saving, files = (tmp_path / "described").read_text().splitlines()
    assert re.fullmatch(
        r"available replicas: .+ sealed into .+ \(\d\d?%\), 0 bytes not sealed", saving
    )
    pattern = files.removeprefix("sealed files: ")
    file = next((tmp_path / "millstream-data/log").glob(pattern))
    for suffix in ("damaged", "deleted"):
        aside = Path(f"{file.parent}.0.{suffix}")
        aside.mkdir()
        (aside / file.name).hardlink_to(file)
    [recipe] = examples(ROOT / "docs/operating/log-storage.md")
    code = re.sub("[0-9a-f]{32}", pattern[:32], recipe.code)
    assert pattern in code
    terminal.check(replace(recipe, code=code))


def test_a_broker_serves_sealed_records_without_loading_pyarrow_or_numpy(
    cluster: LocalCluster, terminal: Terminal
) -> None:
    servers = cluster.bootstrap_servers
    with Consumer("logs", bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        assert [consumer.getone().value for _ in LINES] == LINES
    terminal.check(Example("", "", "sh", "millstream search logs level=error | grep 'order 990'"))
    assert "millstream_seal_failures_total 0" in scrape(cluster.node("broker-1").admin_port)
    libraries = Path(f"/proc/{cluster.pid('broker-1')}/maps").read_text()
    assert set(re.findall(r"/(msgspec|pyarrow|numpy)/", libraries)) == {"msgspec"}
