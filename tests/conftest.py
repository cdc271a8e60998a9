"""Provides an S3 server, and keeps a test's logging configuration from reaching later tests.

A ``Cluster`` lowers its logging only if structlog is unconfigured, and capturing logs leaves it
configured. The nodes of later tests would then log into the output of their commands.
"""

import pytest
import structlog

from tests.programs import installed


@pytest.fixture(scope="session")
def s3_server(tmp_path_factory):
    from tests.fakes.s3_server import S3Server

    installed("minio")
    with S3Server.minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture
def s3_bucket(s3_server):
    return s3_server.create_bucket()


@pytest.fixture(scope="module", autouse=True)
def logging_of_module():
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def logging_of_test():
    was_configured = structlog.is_configured()
    yield
    if not was_configured:
        structlog.reset_defaults()
