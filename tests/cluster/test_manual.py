"""Every command of the manual is run, and prints what the manual says. So are those of the last
release's manual.

test_operating_manual.py runs the pages in docs/operating.
"""

import json
import re
import shutil
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.manual import SETTINGS, Example, Manual, Terminal, current_manual, examples_of
from tests.compatibility.released_manual import released_manual
from tests.fakes.interfaces import ports_in_a_row
from tests.fakes.webhook import Webhook
from tests.programs import skip_or_fail
from tests.suites import cases
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

# The prefixes of the commands that are not run here, with the reasons.
NOT_RUN = {
    "python3 -m venv": "the tests have an environment; test_extras.py tries each extra alone",
    "pip install": "needs a package registry",
    "opentelemetry-instrument --service_name shop --exporter": "tests/frameworks has the apps",
    "kubectl ": "needs a Kubernetes cluster; test_kubernetes.py plays one",
    "make ": "takes minutes to hours; test_tidy.py checks that the targets exist",
    "millstream tail ": "runs until it is stopped; test_search_commands.py stops it",
    "millstream ship --follow ": "reads the system's logs; test_ship_files.py follows its own",
    "export BROKER_HOST": "the campaign of the shippers runs them with these variables",
    "otelcol-contrib ": "as above",
    "fluent-bit ": "as above",
}
README = "README.md"
QUICK_START = "docs/start/quickstart.md"
TUTORIAL = "docs/start/tutorial.md"
# The pages whose commands another test or a target runs. All others run against one new node.
RUN_ELSEWHERE = {
    **dict.fromkeys([README, QUICK_START, TUTORIAL], "their own tests in this file"),
    "docs/logs/requests.md": "test_logging_recipes.py",
    "docs/logs/python-frameworks.md": "test_logging_recipes.py",
    "docs/logs/sql.md": "make test NAME=sql",
    "docs/programs/celery.md": "celery_workers/test_guide.py",
    "docs/programs/kafka-frameworks.md": "make campaign NAME=ecosystem",
}
# The pages of the last release that run for every change. They have most of the Python programs.
RELEASED_PAGES_IN_CI = [
    README,
    "docs/logs/python.md",
    "docs/programs/python.md",
    "docs/programs/queues.md",
    "docs/programs/transactions.md",
    "docs/programs/typed-events.md",
]
# The programs that pip does not install.
PROGRAMS = re.compile(r"\b(curl|ghz|grpcurl|jq|kcat|logger|perl) ")
UP = Example("", "", "console", "millstream up\n", "Millstream is up at 127.0.0.1:9092,…\n")


def is_run(example: Example) -> bool:
    lines = [line for line in example.code.replace("\\\n", "").splitlines() if line]
    return not all(line.startswith(tuple(NOT_RUN)) for line in lines)


@pytest.fixture
def port() -> Iterator[int]:
    with ports_in_a_row(3) as first:  # for gRPC, Kafka and syslog
        yield first


@pytest.fixture
def webhook() -> Iterator[Webhook]:
    with Webhook() as running:
        yield running


@pytest.fixture
def terminal(tmp_path: Path, port: int, webhook: Webhook) -> Iterator[Terminal]:
    made = Terminal(
        tmp_path,
        {
            "MILLSTREAM_BOOTSTRAP_SERVERS": f"127.0.0.1:{port}",
            "XDG_STATE_HOME": str(tmp_path),
            "WEBHOOK_URL": webhook.url,
            "SLACK_URL": webhook.url,
        },
        port,
    )
    yield made
    made.close()


def pages_for_one_node(manual: Manual) -> list[str]:
    return sorted(
        {
            example.page
            for page in manual
            if not page.startswith(("docs/operating/", "client_sdk/"))
            for example in examples_of(manual, page)
            if is_run(example) and example.language not in SETTINGS
        }
        - RUN_ELSEWHERE.keys()
    )


def follow(manual: Manual, page: str, terminal: Terminal) -> dict[str, str]:
    """Run a page's examples, and return the last output of each, by its code."""
    found = [example for example in examples_of(manual, page) if is_run(example)]
    needed = {name for example in found for name in PROGRAMS.findall(example.code)}
    if missing := sorted(name for name in needed if not shutil.which(name)):
        skip_or_fail(f"{page} needs {', '.join(missing)}")
    is_traced = any("opentelemetry-instrument" in example.code for example in found)
    if is_traced and not find_spec("opentelemetry.distro"):
        skip_or_fail(f"{page} needs opentelemetry-distro")
    if not any(example.code.startswith("millstream up") for example in found):
        terminal.start(UP)
    return {example.code.strip(): terminal.check(example) for example in found}


def run(terminal: Terminal, command: str, output: str | None = None) -> str:
    """Run a command that a page only describes."""
    return terminal.check(Example("", "", "console", f"{command}\n", output))


def documents(output: str) -> list[Any]:
    """Parse the output of `search`, which prints JSON lines unless it writes to a terminal."""
    return [json.loads(line) for line in output.splitlines() if line.startswith("{")]


def position(output: str) -> tuple[str, int, int]:
    """Return the topic, the partition and the committed offset that `group describe` lists."""
    ((topic, partition, committed),) = re.findall(r"(?m)^(\S+) +(\d+) +(\d+) ", output)
    return topic, int(partition), int(committed)


@pytest.mark.full
@pytest.mark.parametrize("page", pages_for_one_node(current_manual()))
def test_a_page_for_one_node(page: str, terminal: Terminal) -> None:
    follow(current_manual(), page, terminal)


@pytest.mark.parametrize(
    "page",
    cases(
        [README, QUICK_START, TUTORIAL, *pages_for_one_node(released_manual())],
        default=RELEASED_PAGES_IN_CI,
    ),
)
def test_a_page_of_the_last_release_still_runs(page: str, terminal: Terminal) -> None:
    """If it fails, fix the code. Only where users gain, name the section in an upgrade step, as
    CONTRIBUTING.md#compatibility describes."""
    follow(released_manual(), page, terminal)


def test_the_readme_finds_the_stuck_order_its_trace_and_an_error(terminal: Terminal) -> None:
    printed = follow(current_manual(), README, terminal)

    assert position(printed["millstream group describe billing"]) == ("orders", 0, 1)
    (order,) = documents(printed["millstream search orders items=0"])
    assert (order["offset"], order["decodedValue"]["id"]) == (1, 8)
    (error,) = documents(printed["millstream search @logs 'service=backup level>=error'"])
    assert error["value"] == "ERROR disk full"

    record = printed["millstream record show orders:0@4"]
    assert '"id":8' in record
    (command,) = re.findall(r"millstream trace \w+", record)
    assert re.search("(?s)send orders.*process orders.*ZeroDivisionError", run(terminal, command))


def test_the_quick_start_finds_its_order_its_line_and_a_trace(terminal: Terminal) -> None:
    printed = follow(current_manual(), QUICK_START, terminal)

    (order,) = documents(printed["millstream search shop.orders customer.country=IS"])
    assert order["decodedValue"]["id"] == 1
    assert position(printed["millstream group describe reports"]) == ("shop.orders", 0, 6)
    for query in ("coffee", "'level>=error floor=3'"):
        (line,) = documents(printed[f"millstream search @logs {query}"])
        assert line["value"]["message"] == "Out of coffee"

    (span,) = documents(printed["millstream search @logs 'span_kind=server level=error' --last 1"])
    trace = run(terminal, f"millstream trace {span['value']['trace_id']}")
    assert span["value"]["message"] in trace


@pytest.mark.full
def test_the_tutorial_finds_the_poison_order_and_ends_with_a_notification(
    terminal: Terminal, webhook: Webhook
) -> None:
    printed = follow(current_manual(), TUTORIAL, terminal)

    (order,) = documents(printed["millstream search orders 'total>60'"])
    assert order["decodedValue"]["id"] == 1
    assert position(printed["millstream group describe billing"]) == ("orders", 0, 2)
    assert '"country":"NL"' in printed["millstream record show orders:0@2"]
    assert "KeyError: 'NL'" in printed["millstream search @logs 'service=billing level>=error'"]

    wait_until(lambda: webhook.accepted(kind="lag", status="firing"), "the alert to fire")
    run(terminal, "python billing.py", "order 5: 30.00\n")
    wait_until(lambda: webhook.accepted(kind="lag", status="resolved"), "the alert to resolve")
