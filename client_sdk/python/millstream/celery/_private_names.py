"""Checks the private names of Celery and billiard that a worker uses.

No public API says whether a pool will still run a task. A worker needs these names only when it
reconnects or shuts down, when an error would make tasks run twice, so it checks them at startup.
``pyproject.toml`` allows only the tested versions, but Celery is often installed separately.
"""

import billiard
import celery
from billiard.pool import ApplyResult
from billiard.process import BaseProcess
from celery.concurrency import prefork
from celery.exceptions import ImproperlyConfigured
from celery.worker.consumer import Consumer
from celery.worker.request import Request


def check_private_names(pool: object) -> None:
    """Raise ImproperlyConfigured if a name is missing that is needed for a pool. It has started."""
    _require(Request, "_already_cancelled", "_apply_result")
    if isinstance(pool, prefork.TaskPool):
        _require(pool, "_pool")
        _require(pool._pool, "_cache")
        _require(ApplyResult({}, None), "_cache", "_job", "_write_to")
        _require(BaseProcess, "_is_alive")


def check_private_consumer_names() -> None:
    """Raise ImproperlyConfigured if a name is missing that a worker needs before it starts."""
    _require(Consumer, "_limit_post_eta")


def _require(owner: object, *names: str) -> None:
    kind = owner if isinstance(owner, type) else type(owner)
    for name in names:
        if not hasattr(owner, name):
            raise ImproperlyConfigured(
                f"Millstream does not support Celery {celery.__version__} with billiard "
                f"{billiard.__version__}, because {kind.__name__}.{name} is missing. Install "
                "Millstream with the extra [celery], which selects supported versions."
            )
