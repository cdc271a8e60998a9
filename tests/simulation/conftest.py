"""Settings for every test of the simulation."""

import gc

import pytest


@pytest.fixture(autouse=True)
def collected_tests_stay_frozen(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the collected tests out of the simulation's garbage collections.

    The simulation freezes the heap for each run and unfreezes it afterwards. That would undo the
    freeze in the root ``conftest.py``, and every later run would search the whole test suite.
    """
    monkeypatch.setattr(gc, "freeze", lambda: None)
    monkeypatch.setattr(gc, "unfreeze", lambda: None)
