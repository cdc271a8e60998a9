"""The commands of docs/operating run, and print what the pages show, also the last release's."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from tests.cluster.manual import SETTINGS, Example, Manual, Terminal, current_manual, examples_of
from tests.fakes.interfaces import ports_in_a_row
from tests.programs import installed
from tests.repository import ROOT

pytestmark = pytest.mark.slow

FOLDER = ROOT / "docs/operating"
BROKERS = 4
SECURED_PAGES = ("security", "access-control", "quotas")
CLUSTER_PAGES = ("monitoring", "troubleshooting", "changing-a-cluster", "backups")
# The pages and sections whose commands are not run here, and the tests that cover them.
ELSEWHERE = {
    "growing": "test_growth.py",
    "kubernetes": "tests/unit/chart and test_kubernetes.py",
    "log-storage": "test_sealing.py",
    "migrating": "make campaign NAME=migration",
    "networking": "test_listeners.py",
    "one-server": "test_one_server.py",
    "Running under systemd": "test_one_server.py",
    "Starting three nodes": "test_deployment_examples.py",
    "A secured cluster": "test_deployment_examples.py",
    "Raising the replication factor": "test_replicate.py",
    "Adding a voter": "test_quorum_changes.py",
    "Removing a voter": "test_quorum_changes.py",
    "Replacing a voter": "test_quorum_changes.py",
    "Moving a voter": "test_quorum_changes.py",
    "A partition has no leader": "test_damaged_logs.py",
    "A log is corrupt": "test_damaged_logs.py",
    "A metadata node lost its disk": "test_lost_disk.py",
    "The metadata version": "test_feature_gate.py",
}


def runnable(manual: Manual, *pages: str) -> list[Example]:
    return [
        example
        for page in pages
        for example in examples_of(manual, f"docs/operating/{page}.md")
        if ELSEWHERE.keys().isdisjoint((page, example.heading))
        and not example.code.startswith(("docker ", "kubectl "))
    ]


def typed(code: str) -> Example:
    return Example("", "", "sh", code)


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    with ports_in_a_row(2 * BROKERS) as port:
        environment = {"MILLSTREAM_BOOTSTRAP_SERVERS": f"127.0.0.1:{port}"}
        with closing(Terminal(tmp_path, environment, port)) as terminal:
            yield terminal


@pytest.mark.full
def test_logs_are_kept_for_90_days(manual: Manual, terminal: Terminal) -> None:
    for example in runnable(manual, "retention"):
        terminal.check(example)
    terminal.check(typed("millstream topic create other"))
    terminal.check(
        typed("millstream topic describe-config other | grep '^retention.ms *7776000000'")
    )


@pytest.mark.full
def test_logs_are_archived_for_a_year(manual: Manual, terminal: Terminal) -> None:
    for example in runnable(manual, "archive"):
        terminal.check(example)


@pytest.mark.full
def test_a_leaked_password_is_erased(manual: Manual, terminal: Terminal) -> None:
    terminal.check(typed("millstream up -X log.seal.niceness=0"))
    for example in runnable(manual, "erasing"):
        terminal.check(example)


@pytest.mark.full
def test_a_secured_node_receives_logs_from_a_token_and_shows_them_to_a_user(
    manual: Manual, terminal: Terminal
) -> None:
    for example in runnable(manual, *SECURED_PAGES):
        terminal.check(example)
    as_alice = "MILLSTREAM_CONFIG=alice.properties MILLSTREAM_PASSWORD=$(cat alice.password)"
    terminal.check(typed(f"{as_alice} millstream search logs.shop tea | grep 'Out of tea'"))


@pytest.mark.full
def test_a_cluster_is_checked_changed_and_exported(manual: Manual, terminal: Terminal) -> None:
    installed("zstd", "zstd")
    for command in (
        f"millstream up --brokers {BROKERS}",
        "until millstream cluster health | grep '4 brokers, 2 coordinators'; do sleep 0.2; done",
        "millstream topic create orders -p 4 -r 3 && echo hello | millstream produce orders",
        "millstream cluster health --wait",
    ):
        terminal.check(typed(command))
    for example in runnable(manual, *CLUSTER_PAGES):
        if "group describe readers" in example.code:
            terminal.check(typed("millstream consume orders -g readers -o start -n 1"))
        code = example.code.replace("decommission", "decommission --yes")
        # This cluster has no archive, and occupies the ports that a restored node would use.
        code = code.replace("restore --topic", "restore --from file:///mnt/backup --topic")
        code = code.replace("millstream up --data restored", "test -d restored")
        terminal.check(replace(example, code=code.replace("/mnt/", "$PWD/")))


@pytest.mark.full
def test_the_settings_files_of_tls_init_connect_a_client_to_a_node(terminal: Terminal) -> None:
    for command in (
        "millstream tls init --node 1=localhost:9092 --client alice",
        "millstream format --config tls/node-1.properties",
        "millstream serve --config tls/node-1.properties &\n",
        "millstream topic create greetings --config tls/client-alice.properties",
        "echo hello | millstream produce greetings --config tls/client-alice.properties",
    ):
        terminal.check(typed(command))


def test_no_other_operating_page_has_commands_to_run() -> None:
    others = {page.stem for page in FOLDER.iterdir()} - {
        "archive",
        "erasing",
        "retention",
        "single-sign-on",  # tests/keycloak runs its steps, because they need a provider.
        *SECURED_PAGES,
        *CLUSTER_PAGES,
    }
    found = runnable(current_manual(), *others)
    assert [str(example) for example in found if example.language not in SETTINGS] == []
