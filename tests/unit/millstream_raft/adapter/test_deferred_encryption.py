"""PySyncObj's encryption costs no memory until a program uses it."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

PROGRAM = """
import sys
from millstream_raft.adapter.patches import syncobj
assert "cryptography" not in sys.modules
encryptor = syncobj.getEncryptor("password")
assert encryptor.decrypt(encryptor.encrypt(b"text")) == b"text"
"""


def test_the_library_is_loaded_on_first_use():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=60)
