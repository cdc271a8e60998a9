"""The recipe ``loki``: senders log lines before, during and after an outage of the node.

A sender that does not retry gets no lines during the outage. Search must find every line with its
service, level and message.
"""

import os
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import millstream
from tests.cluster.embedded_node import EmbeddedNode
from tools.figures import progress
from tools.shippers.loki.senders import Sender, install

_LINES_PER_PHASE = 200
# After an error, winston-loki waits for a minute.
_ARRIVAL_TIMEOUT_S = 150.0
# Longer than the senders' batch intervals.
_OUTAGE_S = 12.0


class _Running:
    def __init__(self, sender: Sender, folder: Path, stack: ExitStack) -> None:
        self.sender = sender
        self.messages: set[str] = set()
        environment = {"PATH": os.environ["PATH"], "PYTHONUTF8": "1"}
        self._process = stack.enter_context(
            subprocess.Popen(sender.command, cwd=folder, env=environment, stdin=subprocess.PIPE)
        )
        stack.callback(self._process.kill)

    def write(self, phase: str) -> None:
        messages = [f'{phase} {n} café 日本 "quoted" back\\slash' for n in range(_LINES_PER_PHASE)]
        self.messages.update(messages)
        assert self._process.stdin is not None
        self._process.stdin.write("".join(f"{message}\n" for message in messages).encode())
        self._process.stdin.flush()

    def stored(self, address: str) -> list[str]:
        query = f"service={self.sender.name} level=error"
        hits = millstream.search("logs", query, bootstrap_servers=address)
        messages = (hit.core_fields().message or hit.text for hit in hits)
        # winston-loki appends the other fields of an event to its message.
        return [message.removesuffix(' {"level":"error"}') for message in messages]


def _deliver(running: list[_Running], phase: str, address: str) -> None:
    progress(f"== Loki's senders: {phase}")
    for one in running:
        one.write(phase)
    deadline_s = time.monotonic() + _ARRIVAL_TIMEOUT_S
    for one in running:
        while len(set(one.stored(address))) < len(one.messages) and time.monotonic() < deadline_s:
            time.sleep(1)


def _judge(one: _Running, address: str) -> bool:
    stored = one.stored(address)
    wrong = one.messages.symmetric_difference(stored)
    verdict = f"FAILED, such as {min(wrong)!r} and {max(wrong)!r}" if wrong else "ok"
    print(f"{one.sender.name:38} {len(one.messages):6} lines {len(stored):6} records  {verdict}")
    return not wrong


def passes() -> bool:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millstream-loki-")))
        node = EmbeddedNode(folder / "node")
        stack.callback(node.stop)
        node.start()
        with millstream.Admin(bootstrap_servers=node.address) as admin:
            admin.create_topics(["logs"])
        senders = install(folder / "senders", node.address)
        running = [_Running(sender, folder / "senders", stack) for sender in senders]
        _deliver(running, "start", node.address)
        node.kill()
        for one in running:
            if one.sender.retries:
                one.write("outage")
        time.sleep(_OUTAGE_S)
        node.start()
        _deliver(running, "restart", node.address)
        verdicts = [_judge(one, node.address) for one in running]
        return all(verdicts)
