"""Reads the examples and unsupported settings from docs/programs/kafka-frameworks.md."""

import re
from dataclasses import dataclass

from tests.repository import ROOT

PAGE = ROOT / "docs/programs/kafka-frameworks.md"
_ADDRESS = "127.0.0.1:9093"
_EXAMPLE = re.compile(r"^```\w+\n(.*?)^```$", re.DOTALL | re.MULTILINE)
_UNSUPPORTED = re.compile(r"^\| `(.+)` \| `(.+)` \| `(.+)` \|$", re.MULTILINE)


@dataclass(frozen=True)
class Unsupported:
    """A setting that fails, its error, and the setting that the example has in its place."""

    setting: str
    error: str
    instead: str


@dataclass(frozen=True)
class Section:
    """The page's section about one framework."""

    example: str
    unsupported: tuple[Unsupported, ...]

    def example_for(self, bootstrap: str, change: tuple[str, str] | None = None) -> str:
        """Return the example with a cluster's address. ``change`` is one of the example's settings
        and its replacement."""
        text = self.example.replace(_ADDRESS, bootstrap)
        return text.replace(*change) if change else text


def section(title: str) -> Section:
    """Return the section with this heading."""
    text = PAGE.read_text(encoding="utf-8").partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    (example,) = _EXAMPLE.findall(text)
    return Section(example, tuple(Unsupported(*row) for row in _UNSUPPORTED.findall(text)))
