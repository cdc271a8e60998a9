"""Checks that the generated reference pages match the descriptions in the code."""

import sys

from tests.repository import ROOT
from tools.generators.reference.__main__ import pages


def main() -> int:
    stale = [
        str(path.relative_to(ROOT))
        for path, text in pages().items()
        if not path.exists() or path.read_text(encoding="utf-8") != text
    ]
    if stale:
        print(
            f"reference: stale: {', '.join(stale)}: run 'make generate NAME=reference'",
            file=sys.stderr,
        )
    return 1 if stale else 0


if __name__ == "__main__":
    sys.exit(main())
