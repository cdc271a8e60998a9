"""Fixtures that the security tests share."""

import pytest
from structlog.testing import CapturingLogger


@pytest.fixture
def lines(monkeypatch):
    """A function that returns the audit lines that have these fields."""
    log = CapturingLogger()
    for module in ("runtime.rpc.audit", "security.audit", "security.quotas.reports"):
        monkeypatch.setattr(f"millstream_server.{module}._log", log)
    return lambda **fields: [
        one.kwargs for one in log.calls if fields.items() <= one.kwargs.items()
    ]
