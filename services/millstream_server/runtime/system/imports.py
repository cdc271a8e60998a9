"""Imports libraries without the optional packages that they would load but a node never uses."""

import importlib
import sys


def import_without(library: str, optional: str) -> None:
    """Import ``library`` as if the package ``optional`` were not installed. Other code can still
    import that package afterwards."""
    if optional in sys.modules:
        importlib.import_module(library)
        return
    sys.modules[optional] = None  # type: ignore[assignment]  # makes its import fail
    try:
        importlib.import_module(library)
    finally:
        del sys.modules[optional]
