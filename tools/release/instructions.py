"""Finds the commands with which users depend on an SDK, so that a release can try them."""

import re

from tools.release.errors import ReleaseError

#: How the paragraph before each block of commands begins.
SOURCES = ("From a built file", "From a Git URL")


def instructions(page: str, language: str, source: str) -> str:
    """Return the commands for one of the SOURCES from a language's section. Raises ReleaseError."""
    section = page.partition(f"\n## {language}\n")[2].partition("\n## ")[0]
    block = re.search(rf"^{source}.*?^```sh\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)
    if block is None:
        raise ReleaseError(f"client_sdk/README.md has no commands for {language}: {source}")
    return block[1]
