"""Runs a node, and counts the Python calls of its event loop's thread on request.

Use this script in place of ``-m millstream_server.cli``, with ``serve --config FILE``. SIGUSR2
starts the count, and the next SIGUSR2 stops it. The results are written beside the configuration
file. The script must work with every version of the server, so it uses only the command line.
"""

import json
import mmap
import runpy
import signal
import sys
from collections import Counter
from pathlib import Path
from types import CodeType, FrameType

# Two 64-bit integers that another process can read at any time: the number of calls so far, and
# whether the count is running.
STATE_FILE = "calls.state"
TOTAL, RUNNING = 0, 1
# A list of [file, function, calls], which is written when the count stops.
FUNCTIONS_FILE = "calls.json"


def open_state(folder: Path) -> memoryview:
    """Map a node's state file into memory."""
    with open(folder / STATE_FILE, "r+b") as file:
        return memoryview(mmap.mmap(file.fileno(), 0)).cast("q")


def main() -> None:
    folder = Path(sys.argv[sys.argv.index("--config") + 1]).parent
    (folder / STATE_FILE).write_bytes(bytes(16))
    state = open_state(folder)
    calls: Counter[tuple[str, CodeType]] = Counter()

    def count(frame: FrameType, event: str, _: object) -> None:
        # Resuming a coroutine or a generator is a call too. Functions written in C are not.
        if event == "call":
            # Code objects from different files can be equal.
            calls[frame.f_code.co_filename, frame.f_code] += 1
            state[TOTAL] += 1

    def toggle(*_: object) -> None:
        if state[RUNNING]:
            sys.setprofile(None)
            rows = [[file, code.co_qualname, number] for (file, code), number in calls.items()]
            (folder / FUNCTIONS_FILE).write_text(json.dumps(rows))
        else:
            calls.clear()
            sys.setprofile(count)
        state[RUNNING] ^= 1

    signal.signal(signal.SIGUSR2, toggle)
    runpy.run_module("millstream_server.cli", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
