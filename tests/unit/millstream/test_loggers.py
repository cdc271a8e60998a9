"""The SDK's loggers work while another thread configures logging."""

import logging
import subprocess
import sys

import pytest

from millstream._loggers import get_logger

pytestmark = pytest.mark.slow

_PROGRAM = """
import logging, logging.config, threading
import millstream
from millstream._client.outage import Outage
millstream.Producer, millstream.Consumer

def log():
    Outage().record_failure("connection refused", 0)
    logging.root.manager.loggerDict["millstream"].error("failed")

class Waiting(logging.NullHandler):
    def close(self):
        thread = threading.Thread(target=log, daemon=True)
        thread.start()
        thread.join(20)
        print("blocked" if thread.is_alive() else "logged")
        super().close()

handler = Waiting()
logging.config.dictConfig({"version": 1})
"""


def test_a_thread_of_the_sdk_can_log_while_dict_config_closes_a_handler():
    done = subprocess.run([sys.executable, "-c", _PROGRAM], capture_output=True, text=True)
    assert done.stdout == "logged\n"
    assert "connection refused" in done.stderr


def test_levels_apply_as_with_any_logger():
    logger = get_logger("levels.child")
    logging.getLogger("levels").setLevel(logging.INFO)
    assert [logger.isEnabledFor(level) for level in (10, 20, 30)] == [False, True, True]
    logging.disable(logging.INFO)
    try:
        assert [logger.isEnabledFor(level) for level in (10, 20, 30)] == [False, False, True]
    finally:
        logging.disable(logging.NOTSET)
    logger.disabled = True
    assert not logger.isEnabledFor(logging.CRITICAL)
