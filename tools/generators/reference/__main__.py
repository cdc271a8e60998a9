"""``make generate NAME=reference``: writes the generated files."""

from pathlib import Path

from tests.repository import ROOT
from tools.generators.reference import (
    alerts,
    client_options,
    commands,
    detectors,
    errors,
    formats,
    limits,
    metrics,
    permissions,
    settings,
)


def pages() -> dict[Path, str]:
    """Return the expected content of each generated file."""
    return {
        ROOT / "docs/reference/alerts.md": alerts.page(),
        ROOT / "docs/reference/commands.md": commands.page(),
        ROOT / "docs/reference/detectors.md": detectors.page(),
        ROOT / "docs/reference/errors.md": errors.page(),
        ROOT / "docs/reference/formats.md": formats.page(),
        ROOT / "docs/reference/limits.md": limits.page(),
        ROOT / "docs/reference/metrics.md": metrics.page(),
        ROOT / "docs/reference/permissions.md": permissions.page(),
        ROOT / "docs/reference/settings.md": settings.page(),
        ROOT / "client_sdk/python/millstream/_client/options.py": client_options.module(),
    }


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text, encoding="utf-8")
