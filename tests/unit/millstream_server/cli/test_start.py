"""The script ``millstream``: missing libraries of the command line, and SIGTERM."""

import os
import signal
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

# Simulates an install without the extra: importing this library fails.
_WITHOUT = """
import sys
sys.modules["typer"] = None
from millstream_server.cli.start import main
sys.exit(main())
"""


def test_a_base_install_says_what_to_install() -> None:
    done = subprocess.run(
        [sys.executable, "-c", _WITHOUT], capture_output=True, text=True, timeout=30, check=False
    )
    assert done.returncode == 1
    assert done.stderr == (
        "millstream: the command line needs typer: "
        "install it with pip install 'millstream[server,cli]'\n"
    )


# Simulates a long command that closes its resources when it is interrupted.
_ENDLESS = """
import sys, time, types
def run():
    try:
        print("running", flush=True)
        time.sleep(60)
    except KeyboardInterrupt:
        print("closed")
        return 130
sys.modules["millstream_server.cli.main"] = types.SimpleNamespace(main=run)
from millstream_server.cli.start import main
sys.exit(main())
"""


def test_sigterm_stops_a_command_cleanly() -> None:
    with subprocess.Popen([sys.executable, "-c", _ENDLESS], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"running\n"
        process.terminate()
        assert process.stdout.read() == b"closed\n"
    assert process.returncode == -signal.SIGTERM


_ACCENTED = """
import importlib.metadata, sys
importlib.metadata.version = lambda _: "caf\\xe9"
from millstream_server.cli.start import main
sys.exit(main())
"""


def test_text_is_printed_as_utf_8_in_an_ascii_locale() -> None:
    done = subprocess.run(
        [sys.executable, "-c", _ACCENTED, "--version"],
        env=os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONIOENCODING": ""},
        capture_output=True,
        check=False,
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "café\n".encode(), b"")


SHORT_WRITES = """
import io, sys
from millstream_server.cli.start import main

class Interrupted(io.FileIO):
    def write(self, data):
        return super().write(data[:{limit}]) or None

sys.stdout = sys.__stdout__ = io.TextIOWrapper(Interrupted(1, "w"), write_through=True)
sys.exit(main())
"""


def test_unbuffered_stdout_continues_a_partial_write_and_reports_a_rejected_write() -> None:
    whole, partial, rejected = (
        subprocess.run(
            [sys.executable, "-c", SHORT_WRITES.format(limit=limit), "--version"],
            capture_output=True,
            check=False,
        )
        for limit in (None, 1, 0)
    )
    assert (partial.returncode, partial.stdout, partial.stderr) == (0, whole.stdout, b"")
    assert rejected.returncode
