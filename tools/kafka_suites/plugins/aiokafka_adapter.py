"""Provides the broker fixture for aiokafka's tests, and selects the tests that use it."""

import asyncio

import pytest
from selection import HOST, PORT


def pytest_configure(config):
    config.addinivalue_line("markers", "ssl: needs a listener with TLS")


def pytest_ignore_collect(collection_path):
    if collection_path.suffix == ".py":
        return "(KafkaIntegrationTestCase)" not in collection_path.read_text() or None
    return None


def pytest_collection_modifyitems(items):
    items[:] = [one for one in items if "setup_test_class" in one.fixturenames]


@pytest.fixture(scope="class")
def setup_test_class(request):
    tests = request.cls
    tests.kafka_host, tests.kafka_port, tests.hosts = HOST, PORT, [f"{HOST}:{PORT}"]
    tests.kafka_version = "4.1.0"
    with asyncio.Runner() as runner:
        tests.loop = runner.get_loop()
        yield
