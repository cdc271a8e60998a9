"""Runs the tasks of policies in the test's own process."""

from millstream_metadata.schemas import SchemaRegistry
from millstream_server.policies.rewriter import Rewriter
from millstream_server.policies.rewriting.worker import run_task
from millstream_server.schemas.decoding.registry import KnownSchemas


class InlineWorker:
    """See ``RewriteWorkers``."""

    def __init__(self):
        self._schemas = KnownSchemas()

    async def submit(self, task):
        return run_task(self._schemas, task)


def inline_rewriter(registry=SchemaRegistry):
    """Return a ``Rewriter`` with a new worker."""
    return Rewriter(InlineWorker(), registry)
