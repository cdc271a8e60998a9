"""StringZilla uses only the kernels that the CPU can run."""

import importlib

import pytest
import stringzilla

from millstream_server.logs.columns import byte_kernels


@pytest.mark.parametrize(
    ("detected", "resets"),
    [
        (("serial", "westmere"), [["serial"]]),
        (("serial", "westmere", "goldmont"), [["serial"]]),
        (("serial", "westmere", "haswell"), []),
        (("serial", "neon"), []),
    ],
)
def test_only_an_x86_cpu_without_haswells_instructions_gets_the_serial_kernels(
    monkeypatch, detected, resets
):
    calls = []
    monkeypatch.setattr(stringzilla, "__capabilities__", detected)
    monkeypatch.setattr(stringzilla, "reset_capabilities", calls.append)
    importlib.reload(byte_kernels)
    assert calls == resets
