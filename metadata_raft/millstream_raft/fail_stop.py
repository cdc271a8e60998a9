"""Exits the process of a metadata node that can no longer take part in the quorum safely."""

import os
from typing import NoReturn

EXIT_CODE = 70  # EX_SOFTWARE of sysexits.h: an internal error, not wrong arguments


def exit_process(reason: str) -> NoReturn:
    """Exit immediately. No cleanup code runs, because it might act on invalid state."""
    os.write(2, f"metadata quorum stopped this process: {reason}\n".encode())
    os._exit(EXIT_CODE)
