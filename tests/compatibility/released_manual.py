"""The pages of the last release, whose examples must still run.

``released_manual.tgz`` has them, so that a clone without its history can run them too.

An upgrade step exempts the examples of one section with a link whose text is "changed example".
The step must be under "Upgrading" in the changelog's section "Unreleased". Today's text then
replaces the released section, as for a user who has followed the step, and the rest of the page
runs as released. If the section has moved or is gone, the link's title has its released name::

    [changed example](docs/programs/python.md#consuming)
    [changed example](docs/programs/python.md#consuming "was README.md#run-it")
"""

import re
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tests.cluster.manual import Manual, current_manual, sections
from tests.repository import ROOT

ARCHIVE = Path(__file__).with_name("released_manual.tgz")

_UNRELEASED = re.compile(r"^## \[Unreleased\]\n(.*?)(?=^## |\Z)", re.DOTALL | re.MULTILINE)
_UPGRADING = re.compile(r"^### Upgrading\n(.*?)(?=^### |\Z)", re.DOTALL | re.MULTILINE)
_LINK = re.compile(r'\[changed\s+example\]\(([^\s)]+)(?:\s+"was\s+([^"]+)")?\)', re.IGNORECASE)


@dataclass(frozen=True)
class ChangedExample:
    """A section that an upgrade step names. Both names have the form ``page#anchor``."""

    released: str
    current: str


def changed_examples(changelog: str) -> list[ChangedExample]:
    """Return the sections that the upgrade steps of the next release name."""
    steps = "".join(_UPGRADING.findall("".join(_UNRELEASED.findall(changelog))))
    return [ChangedExample(former or link, link) for link, former in _LINK.findall(steps)]


def wrong_links(released: Manual, current: Manual, changes: list[ChangedExample]) -> Iterator[str]:
    """Yield a message for each link that exempts nothing."""
    for change in changes:
        if "```" not in _text_of(released, change.released):
            yield f"{change.released} is not a section with an example in the last release"
        if not _text_of(current, change.current):
            yield f"{change.current} is not a section of today's manual"


def after_upgrade(released: Manual, current: Manual, changes: list[ChangedExample]) -> Manual:
    """Return the released pages with today's text in the changed sections."""
    texts = {change.released: _text_of(current, change.current) for change in changes}

    def upgraded(page: str) -> Iterator[str]:
        for anchor, heading, text in sections(released[page]):
            yield heading + texts.get(f"{page}#{anchor}", text)

    return {page: "".join(upgraded(page)) for page in released}


def _text_of(manual: Manual, name: str) -> str:
    page, _, wanted = name.partition("#")
    return "".join(text for anchor, _, text in sections(manual.get(page, "")) if anchor == wanted)


def pages_as_released() -> Manual:
    """Return the pages of the last release without any change."""
    with tarfile.open(ARCHIVE) as packed:
        files = {member.name: packed.extractfile(member) for member in packed}
        return {name: file.read().decode() for name, file in files.items() if file}


def named_in_changelog() -> list[ChangedExample]:
    """Return the sections that the project's changelog names."""
    return changed_examples((ROOT / "CHANGELOG.md").read_text(encoding="utf-8"))


@cache
def released_manual() -> Manual:
    """Return the pages of the last release, after the changelog's upgrade steps."""
    return after_upgrade(pages_as_released(), current_manual(), named_in_changelog())
