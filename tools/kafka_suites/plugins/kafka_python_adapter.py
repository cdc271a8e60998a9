"""Points the fixtures of kafka-python's tests at a broker that is already running."""

import os
import sys
from pathlib import Path
from types import ModuleType
from unittest.mock import Mock

# The suite runs outside the repository.
sys.path.append(str(Path(__file__).parents[3]))
import tests.kafka.clients.kafka_python_corrections  # noqa: F401

os.environ["KAFKA_URI"] = f"kafka://{os.environ['BROKERS']}"
os.environ["KAFKA_VERSION"] = "4.1.0"
# Must exist, though nothing is started from it.
os.environ["KAFKA_ROOT"] = str(Path.cwd())

# The source package lacks the tests' ``__init__``, so Python's own ``test`` package would be
# imported instead. It also lacks the module that starts and stops servers.
sys.modules["test"] = ModuleType("test")
sys.modules["test"].__path__ = [str(Path("test").absolute())]
sys.modules["test.service"] = Mock()
