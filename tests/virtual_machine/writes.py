"""Writes numbered records from within the guest, and checks that no acknowledged one is lost."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.virtual_machine.guest import TIMEOUT_S

#: The source of the writer, for ``python -c``.
WRITER = Path(__file__).with_name("writer.py").read_text()
_RECORDS_BEFORE_BLOCK = 200


@contextmanager
def writing(command: list[str]) -> Iterator[list[int]]:
    """Run the writer during the block, or until its machine stops. The yielded list has the
    acknowledged numbers after the block."""
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as writer:
        try:
            assert writer.stdout
            acknowledged = [int(writer.stdout.readline()) for _ in range(_RECORDS_BEFORE_BLOCK)]
            yield acknowledged
            acknowledged += map(int, writer.communicate(timeout=TIMEOUT_S)[0].split())
        finally:
            writer.kill()


def check_nothing_is_lost(consumed: str, acknowledged: list[int]) -> None:
    """More records may follow, whose acknowledgements did not reach the host."""
    stored = list(map(int, consumed.split()))
    assert stored == list(range(max(len(stored), len(acknowledged))))
