"""``make campaign NAME=shippers``: runs real log shippers with the files in deploy/shippers against
one node.

All shippers run at the same time. Each gets lines in four phases: while the node runs, after its
log file is rotated, after the node is killed, and after its own restart during that outage. The
node then starts again, and Search must find every line with the expected fields.

The recipe ``ship-stack`` runs afterwards: ``millstream ship`` follows nginx, PostgreSQL and Redis.
The recipe ``loki`` installs and runs the logging libraries that use Loki's push API.

The programs come from PATH, and the recipes of a missing program are skipped. ONLY selects recipes
by their names or prefixes, with commas between them. A missing program is then an error.
"""

import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import millstream
from millstream_server.local_cluster import ReservedPorts
from tests.cluster.embedded_node import EmbeddedNode
from tools.figures import print_result, progress
from tools.shippers.loki import scenario as loki_scenario
from tools.shippers.loki import senders as loki_senders
from tools.shippers.recipes import RECIPES
from tools.shippers.shipper import Search, Shipper, fields_of
from tools.shippers.stack import scenario as stack_scenario
from tools.shippers.stack.servers import missing_programs

_SCENARIOS = {
    "ship-stack": (missing_programs, stack_scenario.passes),
    "loki": (loki_senders.missing_programs, loki_scenario.passes),
}
_TOPICS = ["otlp-logs", "otlp-traces", "syslog"]
_ARRIVAL_TIMEOUT_S = 60.0
# Long enough for each shipper to read its lines and to fail to send them several times.
_OUTAGE_S = 10.0
_PROBLEMS_SHOWN = 12


def _search(address: str, query: str) -> list[dict[str, Any]]:
    hits = millstream.search(_TOPICS, query, bootstrap_servers=address)
    return [fields_of(hit) for hit in hits]


def _write(shippers: Sequence[Shipper], phase: str) -> None:
    progress(f"== {phase}")
    for shipper in shippers:
        shipper.write(phase)


def _wait_for_lines(shippers: Sequence[Shipper], search: Search) -> None:
    deadline_s = time.monotonic() + _ARRIVAL_TIMEOUT_S
    for shipper in shippers:
        while not shipper.is_finished(search):
            if time.monotonic() > deadline_s:
                progress(f"lines of {shipper.name} have not arrived")
                break
            time.sleep(1)


def _stop(shippers: Sequence[Shipper]) -> None:
    for shipper in shippers:
        shipper.terminate()
    for shipper in shippers:
        shipper.wait()


def _run_phases(shippers: Sequence[Shipper], node: EmbeddedNode, search: Search) -> None:
    for shipper in shippers:
        shipper.start()
    _write(shippers, "start")
    _wait_for_lines(shippers, search)
    for shipper in shippers:
        shipper.source.rotate()
    _write(shippers, "rotation")
    _wait_for_lines(shippers, search)
    node.kill()
    _write(shippers, "outage")
    time.sleep(_OUTAGE_S)
    _stop(shippers)
    for shipper in shippers:
        shipper.start()
    _write(shippers, "shipper-restart")
    time.sleep(_OUTAGE_S)
    node.start()
    _wait_for_lines(shippers, search)


def _judge(shippers: Sequence[Shipper], search: Search) -> dict[str, Any]:
    failed, records = [], 0
    for shipper in shippers:
        stored = len(shipper.records(search))
        records += stored
        problems = list(islice(shipper.problems(search), _PROBLEMS_SHOWN))
        verdict = "FAILED" if problems else "ok"
        print(f"{shipper.name:38} {len(shipper.lines):6} lines {stored:6} records  {verdict}")
        if problems:
            failed.append(shipper.name)
            progress("\n".join([*problems, "The shipper's last output:", shipper.output_tail()]))
    # Such a record is a fragment, for example of a stack trace.
    strays = search('NOT "from:"')
    if strays:
        progress(f"{len(strays)} records belong to no line, such as {strays[0]!r:.600}")
    lines = sum(len(shipper.lines) for shipper in shippers)
    return {"lines": lines, "records": records, "strays": len(strays), "failed": failed}


def _run(programs: dict[str, str]) -> dict[str, Any]:
    """Run recipes, which are given with the paths of their programs."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millstream-ship-")))
        ports = stack.enter_context(closing(ReservedPorts()))
        node = EmbeddedNode(folder / "node", auto_create_topics_enable=False)
        stack.callback(node.stop)
        node.start()
        with millstream.Admin(bootstrap_servers=node.address) as admin:
            admin.create_topics(_TOPICS)
        shippers = [
            Shipper(name, RECIPES[name], program, folder / name, ports.take(), node)
            for name, program in programs.items()
        ]
        stack.callback(_stop, shippers)
        search = partial(_search, node.address)
        _run_phases(shippers, node, search)
        return _judge(shippers, search)


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop the processes.
    only = tuple(filter(None, os.environ.get("ONLY", "").split(",")))
    known = [*RECIPES, *_SCENARIOS]
    for prefix in only:
        if not any(name.startswith(prefix) for name in known):
            progress(f"ONLY: unknown {prefix}; known: {', '.join(known)}")
            return 2
    chosen = [name for name in RECIPES if name.startswith(only or "")]
    programs = {name: path for name in chosen if (path := shutil.which(RECIPES[name].program))}
    skipped = [name for name in chosen if name not in programs]
    for program in sorted({RECIPES[name].program for name in skipped}):
        progress(f"skipping the recipes for {program}, which is not in PATH")
    scenarios = {}
    for name, (missing_for, passes) in _SCENARIOS.items():
        if not name.startswith(only or ""):
            continue
        if missing := missing_for():
            progress(f"skipping {name}, which needs {', '.join(missing)}")
            skipped.append(name)
        else:
            scenarios[name] = passes
    if only and skipped:
        return 1
    result = _run(programs) if programs else {}
    if failed := [name for name, passes in scenarios.items() if not passes()]:
        result.setdefault("failed", []).extend(failed)
    print_result({"recipes": len(programs) + len(scenarios), **result, "skipped": skipped})
    return int(bool(result.get("failed") or result.get("strays")))


if __name__ == "__main__":
    sys.exit(main())
