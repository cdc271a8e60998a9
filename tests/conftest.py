"""Provides an S3 server and the manuals, and keeps a test's logging configuration from reaching
later tests.

A ``Cluster`` lowers its logging only if structlog is unconfigured, and capturing logs leaves it
configured. The nodes of later tests would then log into the output of their commands.
"""

import pytest
import structlog

from tests.cluster.manual import current_manual
from tests.compatibility.released_manual import released_manual
from tests.programs import installed
from tests.suites import cases


@pytest.fixture(scope="session")
def s3_server(tmp_path_factory):
    from tests.fakes.s3_server import S3Server

    installed("minio")
    with S3Server.minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture
def s3_bucket(s3_server):
    return s3_server.create_bucket()


@pytest.fixture(params=cases(["current", "released"], default=["current"]))
def manual(request):
    """Today's pages, and those of the last release, whose examples must still run."""
    return current_manual() if request.param == "current" else released_manual()


@pytest.fixture(scope="module", autouse=True)
def logging_of_module():
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def logging_of_test():
    was_configured = structlog.is_configured()
    yield
    if not was_configured:
        structlog.reset_defaults()
