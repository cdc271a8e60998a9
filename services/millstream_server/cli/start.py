"""The entry point of the ``millstream`` script. It lets SIGTERM stop any command cleanly. If a
library is missing, as in an installation of only the SDK, it prints what to install."""

import gc
import io
import signal
import sys
from types import FrameType

from millstream_server.runtime.system.memory import collect_garbage_rarely, skip_first_collection

_LIBRARIES = ("typer", "rich", "ruamel", "tomlkit", "cramjam", "msgspec", "structlog")


def main() -> int:
    """Run the command line and return its exit code."""
    terminated = False

    def terminate(number: int, frame: FrameType | None) -> None:
        nonlocal terminated
        terminated = True
        raise KeyboardInterrupt

    # Without a handler, the first process of a container ignores the signal and is killed after its
    # grace period. Nodes replace this handler with their own.
    signal.signal(signal.SIGTERM, terminate)
    collect_garbage_rarely()  # before the imports, which create many objects and no garbage
    skip_first_collection()
    _buffer_stdout()
    if isinstance(sys.stdout, io.TextIOWrapper):
        # The locale's encoding may lack a character, and JSON and YAML are UTF-8 in every locale.
        sys.stdout.reconfigure(encoding="utf-8", errors=sys.stdout.errors)
    code = _run()
    if terminated:
        sys.stdout.flush()
        # Exit by the signal, so that the parent process sees the cause. The first process of a
        # container ignores the signal and reaches the return statement.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)
        return 128 + signal.SIGTERM
    gc.freeze()  # avoids a full garbage collection at exit
    return code


def _buffer_stdout() -> None:
    """Replace an unbuffered stdout with a line-buffered one. With PYTHONUNBUFFERED, Python silently
    drops the rest of a write that the kernel interrupts."""
    stdout = sys.stdout
    if isinstance(raw := getattr(stdout, "buffer", None), io.RawIOBase):
        sys.stdout = io.TextIOWrapper(
            io.BufferedWriter(raw), stdout.encoding, stdout.errors, line_buffering=True
        )


def _run() -> int:
    try:
        from millstream_server.cli.main import main as run

        return run()
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in _LIBRARIES:
            raise
        print(
            f"millstream: the command line needs {error.name}: "
            "install it with pip install 'millstream[server,cli]'",
            file=sys.stderr,
        )
        return 1
