"""Which objects the cycle collector scans. Each test changes it only in a process of its own."""

import subprocess
import sys

import pytest

_PROGRAM = """
import gc, weakref
from millstream_server.runtime.system import memory

class Cycle:
    def __init__(self):
        self.itself = self

def survives_collection():
    garbage = weakref.ref(Cycle())
    gc.collect()
    return garbage() is not None

gc.disable()
memory.skip_first_collection()
{startup}
print(survives_collection(), survives_collection())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("startup", "survivals"),
    [("", "True False"), ("memory.keep_collections_short()", "False False")],
    ids=["command", "node"],
)
def test_only_the_first_collection_is_skipped_and_none_once_a_node_has_started(startup, survivals):
    program = _PROGRAM.format(startup=startup)
    assert subprocess.check_output([sys.executable, "-c", program], text=True).strip() == survivals
