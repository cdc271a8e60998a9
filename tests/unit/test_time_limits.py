"""A test that hangs fails, wherever it hangs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

HANGS = {
    "teardown after a failure": """
@pytest.fixture
def resource():
    yield
    hang()

def test(resource):
    assert False
""",
    "cleanup after the timeout": """
def test():
    try:
        time.sleep(1000)
    finally:
        hang()
""",
    "call that no signal interrupts": """
def test():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    hang()
""",
    "thread that prevents the exit": """
def test():
    threading.Thread(target=hang).start()
""",
}
PRELUDE = """
import signal, threading, time, pytest

def hang():
    time.sleep(1000)
"""


@pytest.mark.sampled
@pytest.mark.parametrize("place", HANGS)
def test_a_hang_fails_the_run(tmp_path, place):
    (tmp_path / "test_hang.py").write_text(PRELUDE + HANGS[place])
    plugins = ["-p", "pytest_timeout", "-p", "tests.time_limits"]
    root = Path(__file__).parents[2]
    finished = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "--timeout=0.3", "--tb=native"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(root), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert finished.returncode != 0
    assert "Timeout (" in finished.stdout + finished.stderr
