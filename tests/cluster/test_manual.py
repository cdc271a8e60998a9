"""Every command of the manual is run, and prints what the manual says."""

import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.cluster.manual import PAGES, ROOT, SETTINGS, Example, Terminal, examples
from tests.fakes.interfaces import ports_in_a_row
from tests.programs import installed, skip_or_fail

pytestmark = pytest.mark.slow

BROKERS = 4
# The prefixes of the commands that are not run here, with the reasons.
NOT_RUN = {
    "python3 -m venv": "the tests have an environment; test_extras.py tries each extra alone",
    "pip install": "needs a package registry",
    "docker ": "needs a Docker daemon and a registry of images",
    "kubectl ": "needs a Kubernetes cluster; test_kubernetes.py plays one",
    "helm ": "needs a Kubernetes cluster; tests/unit/chart renders these commands",
    "make ": "takes minutes to hours; the targets are checked below",
    "millstream tail ": "runs until it is stopped; test_search_commands.py stops it",
    "millstream format --config node": "test_late_metadata_node.py does, for each node",
    "millstream serve --config node-1.toml": "as above",
    "millstream serve --config node.toml": "as above",
    "millstream format --replace-lost-disk": "test_lost_disk.py runs this very line",
    "millstream partition elect orders:3 --unclean": "test_damaged_logs.py does",
    "millstream partition reassign orders:3 --cancel": "test_reassignment.py does, in time",
    "millstream broker drain 4": "test_reassignment.py does, and starts the broker again",
    "millstream node unregister": "test_reassignment.py does, behind a decommission",
    "export MILLSTREAM_METADATA_VERSION_MAX": "test_feature_gate.py upgrades with this setting",
    "export BROKER_HOST": "make campaign NAME=shippers runs the shippers with these variables",
    "otelcol-contrib ": "as above",
    "fluent-bit ": "as above",
}
WITH_ONE_NODE = (
    "README.md",
    "docs/browsers.md",
    "docs/clients.md",
    "docs/command-line.md",
    "docs/configuration.md",
    "docs/grpc-cli.md",
    "docs/kafka.md",
    "docs/logging.md",
    "docs/opentelemetry.md",
    "docs/quotas.md",
    "docs/search.md",
    "docs/security.md",
    "docs/transactions.md",
)
# The pages whose commands another test or a target runs.
RUN_ELSEWHERE = {
    "growing.md": "test_growth.py",
    "kafka-frameworks.md": "make campaign NAME=ecosystem",
    "listeners.md": "test_listeners.py",
    "logging-recipes.md": "test_logging_recipes.py",
    "migrating-from-kafka.md": "make campaign NAME=migration",
    "quorum.md": "test_quorum_changes.py",
    "replicas.md": "test_replicate.py",
}
# Programs that pip does not install, by page.
PROGRAMS = {
    "docs/browsers.md": ("curl", "jq", "perl"),
    "docs/grpc-cli.md": ("grpcurl", "ghz", "jq"),
    "docs/kafka.md": ("kcat",),
    "docs/opentelemetry.md": ("curl",),
}
# The command asks for confirmation, and there is no terminal here.
ASKING = re.compile(r"millstream broker decommission \d+")
UP = Example(
    "docs/clients.md",
    "",
    "console",
    "millstream up\n",
    examples(ROOT / "docs/command-line.md")[0].output,
)


def is_run(example: Example) -> bool:
    lines = [line for line in example.code.replace("\\\n", "").splitlines() if line]
    return not all(line.startswith(tuple(NOT_RUN)) for line in lines)


@pytest.fixture
def port() -> Iterator[int]:
    with ports_in_a_row(2 * BROKERS) as first:  # each has one for gRPC and one for Kafka
        yield first


@pytest.fixture
def terminal(tmp_path: Path, port: int) -> Iterator[Terminal]:
    made = Terminal(tmp_path, {"MILLSTREAM_BOOTSTRAP_SERVERS": f"127.0.0.1:{port}"}, port)
    yield made
    made.close()


@pytest.mark.parametrize("page", WITH_ONE_NODE)
def test_a_page_for_one_node(page: str, terminal: Terminal) -> None:
    if missing := [one for one in PROGRAMS.get(page, ()) if not shutil.which(one)]:
        skip_or_fail(f"{page} needs {', '.join(missing)}")
    found = [one for one in examples(ROOT / page) if is_run(one)]
    if not any(one.code.startswith("millstream up") for one in found):
        terminal.start(UP)
    for example in found:
        terminal.check(example)


def test_a_page_for_a_cluster(terminal: Terminal) -> None:
    installed("zstd", "zstd")
    terminal.start(Example("", "", "console", f"millstream up --brokers {BROKERS}\n"))
    up = "until millstream cluster health; do sleep 0.2; done"
    terminal.check(Example("", "", "sh", up))
    page = ROOT / "docs/operations.md"
    write = "echo hello | millstream produce orders"
    read = "millstream consume orders -g readers -o start -n 1"
    for example in examples(page):
        if "group describe readers" in example.code:
            terminal.check(Example("", "", "sh", f"{write}\n{read}"))
        if is_run(example):
            terminal.check(replace(example, code=ASKING.sub(r"\g<0> --yes", example.code)))


def test_tls_by_the_page_for_deploying(terminal: Terminal) -> None:
    found = [one for one in examples(ROOT / "docs/deploy.md") if one.heading == "TLS"]
    assert len(found) > 4
    for example in found:
        code = example.code.replace(" serve ", " serve --admin-listen 127.0.0.1:0 ")
        terminal.check(replace(example, code=code))


def test_no_other_page_has_commands_to_run() -> None:
    run = {ROOT / page for page in (*WITH_ONE_NODE, "docs/operations.md")}
    run |= {ROOT / "docs" / page for page in RUN_ELSEWHERE}
    for page in set(PAGES) - run:
        for example in examples(page):
            elsewhere = example.heading == "TLS" or example.language in SETTINGS
            assert elsewhere or not is_run(example), str(example)
