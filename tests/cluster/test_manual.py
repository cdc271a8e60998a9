"""Every command of the manual is run, and prints what the manual says.

test_operating_manual.py runs the pages in docs/operating.
"""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.manual import PAGES, ROOT, SETTINGS, Example, Terminal, examples
from tests.fakes.interfaces import ports_in_a_row
from tests.fakes.webhook import Webhook
from tests.programs import skip_or_fail
from tests.suites import cases

pytestmark = pytest.mark.slow

# The prefixes of the commands that are not run here, with the reasons.
NOT_RUN = {
    "python3 -m venv": "the tests have an environment; test_extras.py tries each extra alone",
    "pip install": "needs a package registry",
    "opentelemetry-instrument ": "needs an application; the instrumentor's tests run one",
    "kubectl ": "needs a Kubernetes cluster; test_kubernetes.py plays one",
    "make ": "takes minutes to hours; test_tidy.py checks that the targets exist",
    "millstream tail ": "runs until it is stopped; test_search_commands.py stops it",
    "millstream ship --follow ": "reads the system's logs; test_ship_files.py follows its own",
    "export BROKER_HOST": "the campaign of the shippers runs them with these variables",
    "otelcol-contrib ": "as above",
    "fluent-bit ": "as above",
}
# The pages whose commands another test or a target runs. All others run against one new node.
RUN_ELSEWHERE = {
    "docs/logs/requests.md": "test_logging_recipes.py",
    "docs/logs/python-frameworks.md": "test_logging_recipes.py",
    "docs/logs/sql.md": "make test NAME=sql",
    "docs/programs/celery.md": "celery_workers/test_guide.py",
    "docs/programs/kafka-frameworks.md": "make campaign NAME=ecosystem",
}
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
def webhook_url() -> Iterator[str]:
    with Webhook() as webhook:
        yield webhook.url


@pytest.fixture
def terminal(tmp_path: Path, port: int, webhook_url: str) -> Iterator[Terminal]:
    made = Terminal(
        tmp_path,
        {
            "MILLSTREAM_BOOTSTRAP_SERVERS": f"127.0.0.1:{port}",
            "XDG_STATE_HOME": str(tmp_path),
            "WEBHOOK_URL": webhook_url,
            "SLACK_URL": webhook_url,
        },
        port,
    )
    yield made
    made.close()


def pages_for_one_node() -> list[str]:
    return sorted(
        {
            example.page
            for page in PAGES
            if page.parent.name != "operating"
            for example in examples(page)
            if is_run(example) and example.language not in SETTINGS
        }
        - RUN_ELSEWHERE.keys()
    )


@pytest.mark.parametrize("page", cases(pages_for_one_node(), default=["docs/start/quickstart.md"]))
def test_a_page_for_one_node(page: str, terminal: Terminal) -> None:
    found = [example for example in examples(ROOT / page) if is_run(example)]
    needed = {name for example in found for name in PROGRAMS.findall(example.code)}
    if missing := sorted(name for name in needed if not shutil.which(name)):
        skip_or_fail(f"{page} needs {', '.join(missing)}")
    if not any(example.code.startswith("millstream up") for example in found):
        terminal.start(UP)
    for example in found:
        terminal.check(example)
