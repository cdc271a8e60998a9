"""The script ``millstream``. If libraries of the command line are missing, as in a base install, it
says what to install. It also lets SIGTERM stop any command cleanly."""

import gc
import signal
import sys
from types import FrameType

from millstream_server.runtime.system.memory import collect_garbage_rarely

_LIBRARIES = ("typer", "rich", "yaml", "cramjam", "structlog")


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
    collect_garbage_rarely()  # before the imports, which make many objects and no garbage
    code = _run()
    if terminated:
        sys.stdout.flush()
        # End by the signal, so that the parent sees it. In a container the first process ignores it
        # and continues after this.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)
        return 128 + signal.SIGTERM
    gc.freeze()  # or Python searches all its objects for garbage again before it exits
    return code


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
